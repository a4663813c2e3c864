/**
 * Faults that leave every part of a host responsive. The checkers know nothing of detection.
 *
 * Evidence of protection: the verdict counts a backup only if it could load its checkpoint, a voter only if it stores entries promptly, and
 * the VM as serving only if clients are answered. A fault that all hosts have does not move leadership.
 */
import { assert } from '../../src/lib/assert.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import { isNamed, mend, spendTolerance } from './gray-faults.js';
import { guard, limits } from './settings.js';
import type { SimNode } from './world.js';

/** Several times the lag that a voter may have, and less than makes a volume count as hung. */
const laggingFsyncMs = 600;

function viewOf({ alive }: Drill): number {
  return Math.max(...alive.map(({ hard }) => hard.view));
}

function countsAsServing({ hosts }: Drill): boolean {
  return hosts.some((node) => engine.verdictOf(node)?.serving === true);
}

/** Only passive backups depend on the stream's checkpoints. */
function keepsPassiveBackups({ world }: Drill): boolean {
  return (world.options.backups ?? 'passive') === 'passive';
}

async function beginFault(drill: Drill): Promise<SimNode> {
  const primary = await drill.primary();
  drill.fault();
  return primary;
}

/** As behind a TPM command that never ends. */
async function checkpointsHang(drill: Drill): Promise<void> {
  if (!keepsPassiveBackups(drill)) return;
  const { world, judge } = drill;
  // A backup that is still reserved for an earlier episode is active, and takes resyncs instead.
  await drill.until('no backup becomes passive', () => drill.backups.some(engine.isPassive));
  const primary = await beginFault(drill);
  world.setFaults(primary, { checkpointsHang: true });
  await drill.pass(limits.hungPrimaryMs);
  assert(
    judge.server !== primary || !countsAsServing(drill),
    'evidence of protection: no client is answered, and the VM counts as serving',
  );
  const isReplaced = (): boolean => judge.server !== null && judge.server !== primary;
  assert(
    await drill.pass(limits.hungVolumeMs - limits.hungPrimaryMs, isReplaced),
    'evidence of protection: checkpoints hang, and the primary is not replaced',
  );
  await drill.served('evidence of protection: checkpoints hang on one host, and clients are not served');
  mend(drill);
}

async function backupCannotLoad(drill: Drill): Promise<void> {
  if (!keepsPassiveBackups(drill)) return;
  await beginFault(drill);
  const node = drill.random.pick(drill.backups);
  drill.world.setFaults(node, { loadsFail: true });
  const counts = (): boolean =>
    drill.hosts.some((one) => engine.verdictOf(one)?.members[node.id]?.standing === 'in-sync');
  assert(
    await drill.pass(limits.namedMs, () => !counts()),
    `evidence of protection: ${node.id} cannot load its checkpoint, and counts as in sync`,
  );
  await spendTolerance(drill, [node]);
  mend(drill);
}

/** The primary's guest is the only one that works, for longer than a faulty backup is kept. */
async function guestLosesDevice(drill: Drill): Promise<void> {
  if (!keepsPassiveBackups(drill)) return;
  const primary = await beginFault(drill);
  const { ramPath } = primary.guest!;
  drill.world.setFaults(primary, { deviceRemoved: true });
  await drill.served();
  await drill.pass(limits.verdictMs / 2);
  await drill.pass(limits.hungVolumeMs, () => {
    assert(
      drill.tolerated === 0,
      'evidence of protection: no backup can load the checkpoint, and the VM counts as protected',
    );
    return false;
  });
  assert(primary.guest?.ramPath === ramPath, 'evidence of protection: the only guest that works has ended');
  mend(drill);
}

/** The witness if there is one, under load and on an idle VM. */
async function voterLags(drill: Drill): Promise<void> {
  const { world, ledger } = drill;
  const primary = await beginFault(drill);
  const node = drill.alive.findLast((one) => one !== primary)!;
  const complaint = `evidence of protection: ${node.id} lags, and counts as a voter`;
  const votes = (): boolean =>
    drill.judge.server !== null && engine.verdictOf(drill.judge.server)?.members[node.id]?.votes === true;
  world.setFsync(node, laggingFsyncMs);
  assert(await drill.pass(limits.namedMs, () => isNamed(drill, node) && !votes()), complaint);
  ledger.quiet = true;
  assert(!(await drill.pass(limits.namedMs, votes)), complaint);
  await spendTolerance(drill, [node]);
  world.setFsync(node, 0);
}

async function noHostReachesLan(drill: Drill): Promise<void> {
  await beginFault(drill);
  for (const node of drill.hosts) drill.world.setFaults(node, { lanDropsInput: true, lanDropsOutput: true });
  await drill.pass(limits.namedMs);
  assert(
    !countsAsServing(drill),
    'evidence of protection: no client is answered, and the VM counts as serving',
  );
  mend(drill);
}

async function keepsLeadership(drill: Drill, what: string, strike: (node: SimNode) => void): Promise<void> {
  await beginFault(drill);
  const view = viewOf(drill);
  drill.alive.forEach(strike);
  await drill.pass(limits.hungVolumeMs);
  assert(viewOf(drill) === view, `evidence of protection: ${what} on all hosts, and leadership has moved`);
  for (const node of drill.alive) drill.world.setFsync(node, 0);
  mend(drill);
}

export const evidenceFaults = {
  'checkpoints hang': checkpointsHang,
  'a backup cannot load': backupCannotLoad,
  'the guest loses a device': guestLosesDevice,
  'a voter lags': voterLags,
  'no host reaches the LAN': noHostReachesLan,
  'all volumes fill at once': (drill) =>
    keepsLeadership(drill, 'the image volume is full', (node) =>
      drill.world.setFaults(node, { imageVolume: 'full' }),
    ),
  // The backups' entries wait just too briefly for them to notice.
  'all storage is slow': (drill) =>
    keepsLeadership(drill, 'storage is slow', (node) =>
      drill.world.setFsync(node, (node === drill.judge.server ? 1.7 : 0.48) * guard.logSlowMs),
    ),
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;

export type EvidenceName = keyof typeof evidenceFaults;
export const evidenceNames = Object.keys(evidenceFaults) as EvidenceName[];
