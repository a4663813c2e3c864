/** One path of replication fails. The VM must be protected again while that lasts, and traffic must return after it. */
import { answered } from '../../src/operations/replicas.js';
import { cutOneWay, failSwitch, type Repair } from '../faults/gray-faults.js';
import type { Action, Step } from './step.js';

async function failPath(step: Step, name: string, inject: (node: string) => Repair): Promise<void> {
  const { cluster, clients, random, run } = step;
  const node = random.chance(0.5) ? step.primary.node : random.pick(cluster.present);
  const preferredAre = async (...states: readonly string[]): Promise<boolean> => {
    const status = answered(await cluster.statuses()).find((one) => one.node === node);
    return status?.peers.every(({ paths }) => states.includes(paths?.[0]?.state ?? '')) === true;
  };
  await cluster.settled();
  run.announce(`  ${name} strikes ${node}`);
  run.checker.faultBegan(name);
  const repair = inject(node);
  try {
    await run.until(`the paths of ${node} to be found dead`, () => preferredAre('down'));
    await clients.progress();
    await cluster.tolerant();
  } finally {
    run.record(`  ${name} ends`);
    repair();
  }
  // After several failures in a row the hold-down lasts minutes.
  await run.until(`the paths of ${node} to work again`, () => preferredAre('active', 'standby'));
}

const faults: Readonly<Record<string, (clusterId: string, node: string) => Repair>> = {
  'path-out': (clusterId, node) => cutOneWay({ clusterId, node, network: 'rep0' }, 'out'),
  'path-in': (clusterId, node) => cutOneWay({ clusterId, node, network: 'rep0' }, 'in'),
  'replication-switch': failSwitch,
};

export const pathActions: readonly Action[] = Object.entries(faults).map(([name, inject]) => ({
  name,
  lowersTolerance: true,
  perform: (step) => failPath(step, name, (node) => inject(step.cluster.id, node)),
}));
