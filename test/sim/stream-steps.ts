/** A host's death at a chosen step of an epoch, of a switch between active and passive, or of an activation. */
import type { Drill } from './drill.js';
import { backupModeOf, guestIsBusy, guestRuns, isPassive, isPrimary, reserve, sessionsOf } from './engine.js';
import type { SimNode, WorldOptions } from './world.js';

/** Called after every step of the world. Returns the backup that is at the step now. */
type Watch = () => SimNode | undefined;

export interface StreamStep {
  readonly name: string;
  /** What the step needs. */
  readonly world: Partial<WorldOptions>;
  /** Makes the step come about, and returns the backup concerned in that instant. Fails if it never does. */
  reach(drill: Drill): Promise<SimNode>;
}

export const victims = ['primary', 'backup'] as const;
export type Victim = (typeof victims)[number];

export async function watchFor(drill: Drill, name: string, watch: Watch): Promise<SimNode> {
  let found: SimNode | undefined;
  await drill.until(`the step "${name}" is not reached`, () => (found = watch()) !== undefined);
  drill.world.log(`${found!.id} is at the step "${name}"`);
  return found!;
}

/** Returns the primary, once all backups are passive and in sync. */
export async function streaming(drill: Drill): Promise<SimNode> {
  const joined = (node: SimNode): boolean =>
    isPassive(node) && drill.checkers.outputRule!.isIn(node) && sessionsOf(node)?.receiving === null;
  await drill.until('the backups are not passive', () => drill.tolerated > 0 && drill.backups.every(joined));
  await drill.served();
  return drill.primary();
}

// ---- an epoch

/** Returns a test of whether the value has changed since the call before. */
function changes(read: () => number): () => boolean {
  let last = read();
  return () => {
    const before = last;
    last = read();
    return last !== before;
  };
}

/** It has made room in its ring for more of an epoch, and waits for nothing else. */
function partlySent({ world }: Drill, primary: SimNode, backup: SimNode): () => boolean {
  let ack = world.sim.lastAck(primary.id, backup.id);
  return () => {
    const before = ack;
    ack = world.sim.lastAck(primary.id, backup.id);
    const { stream, deliveredOp } = world.progress(backup);
    return (
      ack.consumed > before.consumed &&
      ack.epoch === before.epoch &&
      stream.lineage.at(-1)?.[2] === ack.epoch &&
      deliveredOp === world.progress(primary).deliveredOp
    );
  };
}

const epochSteps: Record<string, (drill: Drill, primary: SimNode, backup: SimNode) => () => boolean> = {
  requested: (_drill, primary) => () => primary.seen.requested,
  taken: (_drill, primary) => changes(() => primary.seen.stamp),
  'partly sent': partlySent,
  'held by one backup': (drill, _primary, backup) => () =>
    drill.backups.every((other) => other === backup || other.seen.stamp < backup.seen.stamp),
  'held by all': (drill, primary) => {
    const arrived = changes(() => Math.min(...drill.backups.map(({ seen }) => seen.stamp)));
    return () => arrived() && drill.backups.every(({ seen }) => seen.stamp === primary.seen.stamp);
  },
  released: (drill) => changes(() => drill.ledger.acknowledged.size),
};

function epochStep(step: string): StreamStep {
  return {
    name: `epoch: ${step}`,
    world: { backups: 'passive' },
    async reach(drill) {
      const primary = await streaming(drill);
      const backup = drill.random.pick(drill.backups);
      const reached = epochSteps[step]!(drill, primary, backup);
      const atStake = (): boolean => step === 'released' || drill.world.progress(primary).heldSince !== null;
      return watchFor(drill, step, () =>
        reached() && atStake() && drill.tolerated > 0 ? backup : undefined,
      );
    },
  };
}

// ---- a switch, which is a session

const sourcePhases = ['opening', 'offering', 'copying', 'syncing', 'pausing', 'confirming'] as const;
const targetPhases = ['preparing', 'opening', 'filling', 'applying', 'loading'] as const;

function switchStep(to: 'active' | 'passive', side: 'source' | 'target', phase: string): StreamStep {
  const name = `switch to ${to}: ${side} ${phase}`;
  const watch = (drill: Drill): Watch => {
    const wasPassive = new Map<SimNode, boolean>();
    return () => {
      const { server } = drill.judge;
      if (server === null) return undefined;
      return drill.backups.find((node) => {
        const source = sessionsOf(server)?.sessions.find(({ peer }) => peer === node.id);
        if (source === undefined && guestRuns(node)) wasPassive.set(node, isPassive(node));
        if (source === undefined || wasPassive.get(node) !== (to === 'active')) return false;
        // The offer decides, and is made after the opening.
        const becomes =
          source.phase === 'opening' ? backupModeOf(server) : source.passive ? 'passive' : 'active';
        const status = side === 'source' ? source : sessionsOf(node)?.receiving;
        return becomes === to && status?.phase === phase && drill.tolerated > 0;
      });
    };
  };
  return { name, world: { backups: 'auto' }, reach: (drill) => watchFor(drill, name, watch(drill)) };
}

// ---- an activation

const activationSteps = ['settling', 'loading devices', 'replaying', 'resumed'] as const;
type ActivationStep = (typeof activationSteps)[number];

/** Of a backup that was passive. */
function activationStepOf({ world }: Drill, node: SimNode): ActivationStep | null {
  if (!guestRuns(node) || sessionsOf(node)?.receiving !== null) return null;
  if (!isPassive(node)) return 'resumed';
  if (world.progress(node).guest === 'running') return 'replaying';
  if (!guestIsBusy(node)) return null;
  return node.guest!.hasCommands ? 'loading devices' : 'settling';
}

/** A second death during a failover needs five members. */
function activationStep(cause: 'backup' | 'failover', step: ActivationStep): StreamStep {
  return {
    name: `activation for a ${cause}: ${step}`,
    world: { backups: 'passive', ...(cause === 'failover' && { members: 5 }) },
    async reach(drill) {
      const primary = await streaming(drill);
      const { backups } = drill;
      if (cause === 'failover') drill.killSilently(primary);
      else reserve(drill.random.pick(backups));
      // A backup's test load looks like the first steps too.
      const activates = (node: SimNode): boolean => cause === 'backup' || isPrimary(node);
      return watchFor(drill, step, () =>
        backups.find((node) => activates(node) && activationStepOf(drill, node) === step),
      );
    },
  };
}

export const streamSteps: readonly StreamStep[] = [
  ...Object.keys(epochSteps).map(epochStep),
  ...(['passive', 'active'] as const).flatMap((to) => [
    ...sourcePhases.map((phase) => switchStep(to, 'source', phase)),
    ...targetPhases.map((phase) => switchStep(to, 'target', phase)),
  ]),
  ...activationSteps.flatMap((step) => [activationStep('backup', step), activationStep('failover', step)]),
];

/** The other hosts must serve on, with every connection and every acknowledged record. */
export async function killAtStep(drill: Drill, step: StreamStep, victim: Victim): Promise<void> {
  const concerned = await step.reach(drill);
  const others = drill.hosts.filter((node) => !isPrimary(node));
  const backup = isPrimary(concerned) ? drill.random.pick(others) : concerned;
  drill.killSilently(victim === 'primary' ? drill.hosts.find(isPrimary)! : backup);
  drill.toleratedDeaths++;
  await drill.served(`lossless failover: the ${victim} died at "${step.name}", and clients are not served`);
}
