/**
 * Faults that strike all hosts at once, and end on each at a different moment. Clients may wait meanwhile. Afterwards the same
 * boot of the guest must serve the same connections, and protection must return by itself.
 */
import { availableParallelism } from 'node:os';

import { nodePaths } from '../../src/api/directory/cluster.js';
import { type Cable, canDelayLinks, delayLink, type Repair, slowDown } from '../faults/gray-faults.js';
import { fillVolume, freezeVolume } from '../faults/volumes.js';
import { limits } from './limits.js';
import { Session } from './programs.js';
import type { Action, Step } from './step.js';

type Ending = Repair | (() => Promise<void>);

/** Strikes one host. */
type Inject = (node: string) => readonly Ending[] | Promise<readonly Ending[]>;

interface Cause {
  readonly name: string;
  readonly needsVolumes?: true;
  prepare(step: Step): Inject;
}

function slowFsync({ cluster, random, run }: Step): Inject {
  const ms = random.pick([100, 500, 2000]);
  run.announce(`  an fsync takes ${ms} ms longer`);
  return (node) => [cluster.slowFsync.delay(cluster.netnsOf(node), ms)];
}

function onVolumes(
  inject: (path: string) => Repair,
  ...kinds: readonly ('wal' | 'disks')[]
): Cause['prepare'] {
  return ({ cluster }) =>
    (node) =>
      kinds
        .filter((kind) => kind === 'wal' || node !== cluster.witness)
        .map((kind) => inject(nodePaths(cluster.directory, node)[kind]));
}

function cutLinks({ cluster }: Step): Inject {
  return async (node) => {
    await cluster.disconnectHost(node);
    return [() => cluster.reconnectHost(node)];
  };
}

function slowLinks({ cluster, run }: Step): Inject {
  const cable = (node: string): Cable => ({ clusterId: cluster.id, node, network: 'rep0' });
  if (canDelayLinks()) return (node) => [delayLink(cable(node), limits.slowLinkMs)];
  run.announce(
    `  the kernel has no netem, so links are limited to ${limits.slowLinkRate} instead of delayed`,
  );
  return (node) => [slowDown(cable(node), limits.slowLinkRate)];
}

/** The hosts share this machine's cores, so the shortage eases in steps. The CPU limit ends a hog that outlives the run. */
function startHogs(): Ending[] {
  return Array.from({ length: 2 * availableParallelism() }, () => {
    const hog = new Session(['prlimit', '--cpu=60', 'sha256sum', '/dev/zero']);
    return () => hog.close();
  });
}

const causes: readonly Cause[] = [
  { name: 'all-fsync-slow', prepare: slowFsync },
  { name: 'all-logs-full', needsVolumes: true, prepare: onVolumes(fillVolume, 'wal') },
  { name: 'all-images-full', needsVolumes: true, prepare: onVolumes(fillVolume, 'disks') },
  { name: 'all-storage-frozen', needsVolumes: true, prepare: onVolumes(freezeVolume, 'wal', 'disks') },
  { name: 'all-links-cut', prepare: cutLinks },
  { name: 'all-links-slow', prepare: slowLinks },
  { name: 'all-cpus-short', prepare: () => startHogs },
];

async function strikeAll(step: Step, cause: Cause): Promise<void> {
  const { cluster, random, run } = step;
  // A member that was added has no volumes of its own.
  for (const node of cluster.present.filter((one) => cause.needsVolumes && !cluster.hasVolumes(one))) {
    await cluster.replace(node);
    await cluster.settled();
  }
  const inject = cause.prepare(step);
  const struck = new Map<string, readonly Ending[]>();
  const repair = async (node: string): Promise<void> => {
    const endings = struck.get(node) ?? [];
    struck.delete(node);
    run.announce(`  ${cause.name} ends on ${node}`);
    for (const end of endings) await end();
  };
  run.checker.sharedCauseBegan(cause.name);
  try {
    for (const node of cluster.present) struck.set(node, await inject(node));
    await run.interrupt.pause(random.pick(limits.sharedCauseMs));
    while (struck.size > 0) {
      await run.interrupt.pause(random.below(limits.repairsApartMs));
      await repair(random.pick([...struck.keys()]));
    }
  } finally {
    for (const node of struck.keys()) await repair(node);
  }
  await Promise.all([step.clients.progress(), run.interrupt.pause(limits.slowDiskLingersMs)]);
  await cluster.settled();
}

export const sharedCauseActions: readonly Action[] = causes.map((cause) => ({
  name: cause.name,
  lowersTolerance: true,
  ...(cause.needsVolumes && { needsVolumes: true }),
  perform: (step) => strikeAll(step, cause),
}));
