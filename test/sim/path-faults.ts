/** One cable, NIC or switch of replication fails. The VM must serve, and be protected, while that lasts. */
import type { NodeId } from '../../src/consensus/types.js';
import { assert } from '../../src/lib/assert.js';
import type { Drill } from './drill.js';
import { SimPaths } from './paths.js';

/** Whether the direction from one member to another fails. */
type Strikes = (from: NodeId, to: NodeId, victims: { primary: NodeId; backup: NodeId }) => boolean;

export const pathFaults = {
  'the switch': () => true,
  "the servers' cable": (from, to, { primary, backup }) =>
    [from, to].every((id) => id === primary || id === backup),
  "the primary's NIC": (from, to, { primary }) => from === primary || to === primary,
  "the primary's NIC, outbound": (from, _to, { primary }) => from === primary,
  "the primary's NIC, inbound": (_from, to, { primary }) => to === primary,
  "a backup's NIC, outbound": (from, _to, { backup }) => from === backup,
  "a backup's NIC, inbound": (_from, to, { backup }) => to === backup,
} as const satisfies Record<string, Strikes>;

export type PathFault = keyof typeof pathFaults;
export const pathFaultNames = Object.keys(pathFaults) as PathFault[];

/** Longer than the hold-down of any pair of three members. */
const returnMs = 10_000;
const handshakeMsMax = 200;

/** `awaitsReturn`: it also waits until traffic is back on the preferred path, and allows no election throughout. */
export async function pathFault(drill: Drill, fault: PathFault, awaitsReturn: boolean): Promise<void> {
  const { world, random } = drill;
  const paths = new SimPaths(world, awaitsReturn ? handshakeMsMax : random.below(handshakeMsMax));
  world.paths = paths;
  await drill.pass(10 + random.below(100));
  const primary = await drill.primary();
  const { view } = primary.engine!.core.status;
  const victims = { primary: primary.id, backup: random.pick(drill.backups).id };
  const set = (works: boolean): void => {
    for (const { id: from } of world.seated)
      for (const { id: to } of world.seated)
        if (from !== to && pathFaults[fault](from, to, victims)) paths.set(0, from, to, works);
  };
  drill.fault();
  set(false);
  await drill.until('no pair moves to its fallback', () => paths.moves > 0);
  await drill.pass(300);
  await drill.recover();
  set(true);
  if (awaitsReturn) {
    drill.ledger.quiet = true;
    assert(await drill.pass(returnMs, () => paths.onFallback === 0), 'traffic does not return');
    await drill.served();
    assert(primary.engine?.core.status.view === view, 'the loss of one path has caused an election');
  }
  // A pair that has just moved is connected by then.
  drill.fault();
  await drill.pass(50 + handshakeMsMax);
  world.paths = null;
}
