/**
 * Faults of a host that does not die, and the liveness checker for them. It knows nothing of how they are detected.
 *
 * Fault isolation: a fault of one host does not keep the VM from serving. Automatic recovery: with that fault still there, as many further hosts
 * may fail as the primary reports, and clients are served again without an operator.
 */
import type { TransferOutcome } from '../../src/engine/members/handover.js';
import { assert } from '../../src/lib/assert.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import { type HostFaults, noFaults } from './host-faults.js';
import { limits } from './settings.js';
import type { SimNode } from './world.js';

interface GrayFault {
  /** Whether it can strike a witness. */
  readonly anyMember?: true;
  /** Within so long another member leads, if it strikes the primary. */
  readonly replacedMs: number;
  readonly strike: (drill: Drill, node: SimNode) => void;
}

function fault(change: Partial<HostFaults>, replacedMs: number = limits.hungPrimaryMs): GrayFault {
  return { replacedMs, strike: ({ world }, node) => world.setFaults(node, change) };
}

function oneWay(ends: (node: number, peer: number) => [from: number, to: number]): GrayFault {
  const strike = ({ world }: Drill, node: SimNode): void => {
    for (const peer of world.nodes) if (peer !== node) world.cut(...ends(node.id, peer.id), true);
  };
  return { anyMember: true, replacedMs: limits.hungPrimaryMs, strike };
}

export const grayFaults = {
  'QEMU hangs': fault({ hypervisorHangs: true }),
  'event loop hangs': { ...fault({ eventLoopHangs: true }), anyMember: true },
  'daemon hangs': {
    anyMember: true,
    replacedMs: limits.hungPrimaryMs,
    strike: (_drill, node) => void (node.paused = true),
  },
  'image volume hangs': fault({ imageVolume: 'hung' }, limits.hungVolumeMs),
  'image volume is full': fault({ imageVolume: 'full' }, limits.hungVolumeMs),
  'log volume hangs': { ...fault({ logVolume: 'hung' }, limits.hungVolumeMs), anyMember: true },
  'log volume is full': { ...fault({ logVolume: 'full' }, limits.hungVolumeMs), anyMember: true },
  'LAN link does not transmit': fault({ lanDropsOutput: true }, limits.namedMs),
  'LAN link does not receive': fault({ lanDropsInput: true }, limits.namedMs),
  'LAN link is down': fault({ lanDropsInput: true, lanDropsOutput: true }, limits.namedMs),
  'replication link does not transmit': oneWay((node, peer) => [node, peer]),
  'replication link does not receive': oneWay((node, peer) => [peer, node]),
} as const satisfies Record<string, GrayFault>;

export type GrayName = keyof typeof grayFaults;
export const grayNames = Object.keys(grayFaults) as GrayName[];
export const grayVictims = ['primary', 'backup', 'witness'] as const;
export type GrayVictim = (typeof grayVictims)[number];

export function canStrike(name: GrayName, victim: GrayVictim): boolean {
  return victim !== 'witness' || 'anyMember' in grayFaults[name];
}

/** The primary's verdict does not count this member as one that is ready. */
export function isNamed({ judge: { server } }: Drill, { id }: SimNode, maySilence = true): boolean {
  const member = server && engine.verdictOf(server)?.members.find(({ node }) => node === id);
  return member != null && (member.reason !== undefined || (maySilence && member.standing === 'unreachable'));
}

/** An interrupted episode leaves its delays running, and a disk error counts until its retries have passed. */
function hasEarlierFault(node: SimNode): boolean {
  return node.guest?.isDelayed === true || node.engine?.vm.guest.has('disk-stalled') === true;
}

export async function suffer(drill: Drill, name: GrayName, node: SimNode): Promise<void> {
  const { judge } = drill;
  const { replacedMs, strike } = grayFaults[name];
  const led = node === judge.server;
  let overlapping = drill.hosts.filter(hasEarlierFault);
  drill.fault();
  drill.world.log(`${name} on ${node.id}`);
  strike(drill, node);
  // Just after a handover, the old primary is unreachable whatever its fault is.
  const maySilence = canStrike(name, 'witness');
  // The fault may end with its process, which is then as good as named.
  const { ramPath } = node.guest ?? {};
  const named = (): boolean => isNamed(drill, node, maySilence) || node.guest?.ramPath !== ramPath;
  const replaced = (): boolean => judge.server !== null && judge.server !== node;
  // The deadlines are those of a single fault. The new one may prolong a disk error of its own host.
  const hasEnded = (): boolean => {
    overlapping = overlapping.filter((one) => hasEarlierFault(one) && !(one === node && named()));
    return overlapping.length === 0;
  };
  if (!hasEnded()) await drill.until('an earlier fault does not end', hasEnded);
  const startMs = drill.nowMs;
  if (led)
    assert(
      await drill.pass(replacedMs, replaced),
      `fault isolation: ${name}, and the primary is not replaced`,
    );
  const leftMs = Math.max(startMs + limits.namedMs - drill.nowMs, limits.verdictMs);
  assert(
    await drill.pass(leftMs, named),
    `automatic recovery: ${name} on ${node.id}, and the verdict does not name it`,
  );
  await drill.served(`fault isolation: ${name} on ${node.id}, and clients are not served`);
}

/** Takes the verdict at its word: kills the hosts that the VM needs most. */
export async function spendTolerance(drill: Drill, faulty: readonly SimNode[]): Promise<void> {
  await drill.pass(limits.verdictMs);
  const count = drill.tolerated;
  const healthy = drill.alive.filter((node) => !faulty.includes(node));
  const victims = healthy.sort((a, b) => Number(engine.isPrimary(b)) - Number(engine.isPrimary(a)));
  for (const node of victims.slice(0, count)) drill.killSilently(node);
  drill.toleratedDeaths += count;
  // With `hold`, output rightly waits while no backup that is left can load a checkpoint.
  const lacksBackup = drill.hosts.filter(({ faults }) => !faults.loadsFail).length < 2;
  if (drill.world.options.whenUnprotected === 'hold' && lacksBackup) mend(drill, faulty);
  await drill.served(
    `automatic recovery: ${count} tolerated hosts died beside a gray fault, and clients are not served`,
  );
}

/** Ends the faults of these hosts, and of the links between them. */
export function mend({ world }: Drill, nodes: readonly SimNode[] = world.nodes): void {
  for (const node of nodes) {
    node.paused = false;
    world.setFaults(node, noFaults);
    for (const { id } of nodes) if (world.isCut(node.id, id)) world.cut(node.id, id, false);
  }
}

export async function grayFault(drill: Drill, name: GrayName, victim: GrayVictim): Promise<void> {
  const primary = await drill.primary();
  const witnesses = drill.alive.filter((node) => !drill.hosts.includes(node));
  const node = drill.random.pick({ primary: [primary], backup: drill.backups, witness: witnesses }[victim]);
  drill.judge.expectIncremental(null);
  await suffer(drill, name, node);
  await spendTolerance(drill, [node]);
  mend(drill);
}

/** Both follow the primary, and could not elect one of them without it. */
export async function backupsLoseEachOther(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  const [from, ...others] = drill.alive.filter((node) => node !== primary);
  drill.fault();
  for (const to of others) drill.world.cut(from!.id, to.id, true);
  await drill.pass(limits.namedMs);
  for (const node of drill.alive.filter((one) => one !== primary && isNamed(drill, one))) {
    let outcome: TransferOutcome | undefined;
    void drill.judge.server?.engine?.plannedTransfer(node.id).then((one) => (outcome = one));
    await drill.until('a transfer has no outcome', () => outcome !== undefined);
    assert(
      outcome?.ok === false,
      `automatic recovery: leadership is transferred to ${node.id}, which is not ready`,
    );
  }
  await spendTolerance(drill, [from!]);
  mend(drill);
}

/** As in a boot menu or a rescue shell. */
export async function failoverWithoutNic(drill: Drill): Promise<void> {
  const { world, judge } = drill;
  const primary = await drill.primary();
  for (const node of drill.hosts) world.setFaults(node, { nicDisabled: true });
  await drill.pass(limits.verdictMs);
  await drill.until('protection does not return', () => drill.tolerated > 0);
  drill.killSilently(primary);
  await drill.until(
    'fault isolation: the guest takes no input, and the failover does not end',
    () => judge.server !== null,
  );
  mend(drill);
}

/** Returns how many elections there were. Each time, the primary's host stalls for longer than the fastest timeout. */
export async function stalls(drill: Drill, count: number): Promise<number> {
  const view = (): number => Math.max(...drill.alive.map(({ hard }) => hard.view));
  const first = view();
  for (let stall = 0; stall < count; stall++) {
    const primary = await drill.primary();
    drill.fault();
    primary.paused = true;
    await drill.pass(limits.stallMs);
    primary.paused = false;
    await drill.served('the primary stalled, and clients are not served');
    await drill.until('protection does not return', () => drill.tolerated > 0);
  }
  return view() - first;
}
