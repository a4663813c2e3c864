/** Powering the VM on and shutting it down, through whichever member is primary. */
import type { AdminInput } from '../../api/admin/admin-requests.js';
import { isLegacy, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../import/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { ErrorCode } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs, sleep, waitUntil } from '../../lib/time.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf, unreachedReason } from '../replicas.js';

/** After these the request may be repeated, to the next primary if need be. */
export const transient: readonly ErrorCode[] = [
  'NOT_PRIMARY',
  'LEADERSHIP_LOST',
  'CHANGE_REFUSED',
  'DAEMON_UNREACHABLE',
  'DAEMON_TIMEOUT',
  'HOST_UNREACHABLE',
];

/** Whether the VM is meant to be off. Without a primary, any member may have the newest log. */
export function isPoweredOff(rows: readonly StatusRow[]): boolean {
  const primary = primaryOf(rows);
  const asked = primary === null ? answered(rows) : [primary];
  return asked.some(({ power }) => power !== undefined && power.desired !== 'running');
}

/** Does nothing unless the VM is off. Does not wait for the boot. Errors: START_FAILED, INTERRUPTED, the daemon's refusal. */
export async function powerOn(place: OpenCluster, interrupt: Interrupt): Promise<void> {
  if (place.config.vm.kind !== 'qemu') return;
  const done = async (): Promise<boolean> => {
    interrupt.check();
    const rows = await fetchAll(place);
    if (!isPoweredOff(rows)) return true;
    const primary = primaryOf(rows);
    return primary !== null && (await request(place, primary, { desired: 'running' }));
  };
  if (!(await waitUntil(done, { timeoutMs: boundsOf(place).primaryWaitMs, everyMs: boundsOf(place).pollMs })))
    throw new FalconError('START_FAILED', 'the VM is stopped, and there is no primary to power it on');
}

/** Shuts the guest down before all replicas stop, and reports if that is a power cut. Never fails: they stop in any case. */
export async function shutDownGuest(place: OpenCluster, graceMs: number, output: Output): Promise<void> {
  if (place.config.vm.kind !== 'qemu') return;
  const rows = await fetchAll(place);
  if (answered(rows).length === 0) {
    const asked = rows.filter((row) => unreachedReason(row) === null);
    const fates = await Promise.allSettled(asked.map(({ node }) => place.host(node).fate()));
    if (fates.some((fate) => fate.status === 'fulfilled' && fate.value.orphan === true))
      output.out("cut the VM's power: its guest was waiting for a daemon");
    return;
  }
  const primary = primaryOf(rows);
  if (primary !== null && verdictOf(primary).outage === 'stopped') return untilSynced(place, output);
  const hasGuest = answered(rows).some(({ guest }) => guest.state !== 'none' && guest.state !== 'lost');
  if (primary === null && !hasGuest && isPoweredOff(rows)) return;
  const cut = await untilOff(place, graceMs, output).catch((error: unknown) => asFalconError(error).message);
  if (cut === null) output.out('the guest has shut down');
  else output.out(`cut the VM's power: ${cut}`);
  await untilSynced(place, output);
}

/** The primary bounds the last sync itself. After it, any backup can boot with all that the guest wrote. */
async function untilSynced(place: OpenCluster, output: Output): Promise<void> {
  const sayAt = monotonicMs() + bounds.progressMs;
  let said = false;
  const done = async (): Promise<boolean> => {
    if (primaryOf(await fetchAll(place))?.power?.syncing !== true) return true;
    if (!said && monotonicMs() >= sayAt) {
      said = true;
      output.say("sending the guest's last disk writes to the backups");
    }
    return false;
  };
  await waitUntil(done, { timeoutMs: bounds.lastSyncOffMs, everyMs: boundsOf(place).pollMs });
}

/** Returns why the power is cut; null: the guest shut down. */
async function untilOff(place: OpenCluster, graceMs: number, output: Output): Promise<string | null> {
  const cutAt = monotonicMs() + graceMs;
  const late = graceMs === 0 ? 'as requested' : `the guest did not shut down within ${graceMs / 1000} s`;
  const progress = new Progress(output);
  let askedView: number | null = null;
  for (;;) {
    const primary = await awaitPrimary(place);
    if (primary === null) return 'no primary is reachable to shut the guest down';
    if (isLegacy(primary)) return `${primary.node} runs an older release, which cannot shut the guest down`;
    const { outage } = verdictOf(primary);
    if (outage === 'stopped') return primary.power?.lastHalt === 'cut' ? late : null;
    if (outage === 'waiting') return 'no in-sync guest is reachable to shut down';
    const now = monotonicMs();
    if (now >= cutAt + boundsOf(place).shutdownWaitMs) return late;
    const leftMs = Math.max(0, Math.ceil(cutAt - now));
    if (askedView !== primary.view && (await request(place, primary, { desired: 'down', graceMs: leftMs })))
      askedView = primary.view;
    const wait = `waiting for the guest to shut down, at most ${Math.ceil(leftMs / 1000)} s`;
    progress.report(leftMs > 0 ? wait : "cutting the VM's power");
    await sleep(boundsOf(place).pollMs);
  }
}

/** Waits for as long as an election takes. */
async function awaitPrimary(place: OpenCluster): Promise<ReplicaStatus | null> {
  const end = monotonicMs() + bounds.statusWatchMs + 2 * place.config.timing.electionTimeoutMaxMs;
  for (;;) {
    const primary = primaryOf(await fetchAll(place));
    if (primary !== null || monotonicMs() >= end) return primary;
    await sleep(boundsOf(place).pollMs);
  }
}

/** Returns whether it is committed. */
export async function request(
  place: OpenCluster,
  { node }: ReplicaStatus,
  params: AdminInput<'power'>,
): Promise<boolean> {
  try {
    await place.host(node).ask('power', params, { timeoutMs: boundsOf(place).adminSlowMs });
    return true;
  } catch (error) {
    if (transient.includes(asFalconError(error).code)) return false;
    throw error;
  }
}
