/**
 * One cause that strikes every member, and ends on each at a different moment. The checker knows nothing of detection.
 *
 * No worse than plain QEMU: afterwards the same boot of the guest serves, over the same connections and without an operator. Meanwhile no daemon
 * exits, and no in-sync guest is discarded unless another member has served since the fault struck it.
 */
import { assert } from '../../src/lib/assert.js';
import type { Drill } from './drill.js';
import { grayFaults, mend } from './gray-faults.js';
import { bootTimes } from './settings.js';
import type { SimNode } from './world.js';

type Strike = (drill: Drill, node: SimNode) => void;

function delayLinks({ world }: Drill, from: SimNode, ms: number): void {
  for (const to of world.nodes) if (to !== from) world.setLinkDelay(from.id, to.id, ms);
}

/** Delays fit the simulator's shortened deadlines. sim/slowness runs the real ones. */
const faults = {
  ...grayFaults,
  'the switch fails': { strike: (drill, node) => drill.isolate(node, true) },
  'log volume fails': { strike: ({ world }, node) => world.setFaults(node, { logVolume: 'failed' }) },
  'storage is slow': { strike: ({ world }, node) => world.setFsync(node, 100) },
  'links are slow': { strike: (drill, node) => delayLinks(drill, node, 10) },
} as const satisfies Record<string, { strike: Strike }>;
const powerCut = "the switch and the backups' hosts lose power";

export type SharedName = keyof typeof faults | typeof powerCut;
export const sharedNames = [...Object.keys(faults), powerCut] as SharedName[];

/** Too short for most detectors; longer than Falcon waits for a hung QEMU or a silent member; and for a failed disk. */
export const sharedDurationsMs = [200, 2300, 5000] as const;

class KeptGuests {
  private readonly drill: Drill;
  /** The memory of each guest that is not to end yet. */
  private readonly kept = new Map<SimNode, string>();
  private readonly struck = new Set<SimNode>();

  constructor(drill: Drill) {
    this.drill = drill;
  }

  begins(node: SimNode): void {
    const { ramPath } = node.guest ?? {};
    this.struck.add(node);
    if (ramPath != null && this.drill.checkers.outputRule!.isIn(node)) this.kept.set(node, ramPath);
  }

  ends(node: SimNode): void {
    this.struck.delete(node);
  }

  /** Lets time pass under this checker. */
  async pass(forMs: number): Promise<void> {
    const { drill } = this;
    let { replies } = drill.ledger;
    await drill.pass(forMs, () => {
      const { server } = drill.judge;
      const hasServed = server !== null && (drill.ledger.replies > replies || !this.struck.has(server));
      ({ replies } = drill.ledger);
      for (const [node, ramPath] of this.kept) {
        if (hasServed && node !== server) this.kept.delete(node);
        else
          assert(
            node.guest?.ramPath === ramPath,
            `no worse than plain QEMU: the guest of ${node.id} ends before another has served`,
          );
      }
      return false;
    });
  }
}

/** In random order, within `spreadMs`. */
async function inTurn(
  drill: Drill,
  guests: KeptGuests,
  spreadMs: number,
  act: (node: SimNode) => void,
): Promise<void> {
  const { random } = drill;
  const left = [...drill.world.seated];
  const gapMs = Math.floor(spreadMs / left.length);
  while (left.length > 0) {
    act(left.splice(random.below(left.length), 1)[0]!);
    await guests.pass(random.below(gapMs + 1));
  }
}

/** A majority cannot tell the last guest's host from a dead one, so its port has to return within `silentMemberWaitMs`. */
async function switchReturnsLast(drill: Drill, primary: SimNode, forMs: number): Promise<void> {
  const { world, backups } = drill;
  for (const node of world.seated) drill.isolate(node, true);
  for (const node of backups) {
    drill.killSilently(node);
    drill.checkers.restarted(node);
    world.start(node);
  }
  await drill.pass(forMs);
  mend(
    drill,
    world.nodes.filter((node) => node !== primary),
  );
  await drill.pass(0.8 * bootTimes.silentMemberWaitMs);
  mend(drill);
}

async function strikeAll(drill: Drill, strike: Strike, forMs: number): Promise<void> {
  const { random } = drill;
  const guests = new KeptGuests(drill);
  await inTurn(drill, guests, random.pick([0, 0, 30, 600]), (node) => {
    guests.begins(node);
    strike(drill, node);
  });
  await guests.pass(forMs);
  const mended: SimNode[] = [];
  await inTurn(drill, guests, random.pick([30, 600, 2000]), (node) => {
    mended.push(node);
    guests.ends(node);
    drill.world.setFsync(node, 0);
    delayLinks(drill, node, 0);
    mend(drill, mended);
  });
}

export async function sharedFault(drill: Drill, name: SharedName, forMs: number): Promise<void> {
  const primary = await drill.primary();
  const { bootOp } = primary;
  drill.judge.expectIncremental(null);
  drill.fault();
  await (name === powerCut
    ? switchReturnsLast(drill, primary, forMs)
    : strikeAll(drill, faults[name].strike, forMs));
  drill.fault();
  await drill.served(`no worse than plain QEMU: ${name} on all hosts has ended, and clients are not served`);
  assert(
    (await drill.primary()).bootOp === bootOp,
    `no worse than plain QEMU: ${name} on all hosts, and the VM was rebooted`,
  );
}
