/** Shuts the guest down before its replicas stop. The power is cut only after a time that the operator has given. */
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { ordered, type StopCondition } from '../../hosts/stop-condition.js';
import { hasLiveGuest } from '../../hosts/stop-guard.js';
import { requireLockOn } from '../../hosts/vm-lock.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { monotonicMs, sleep, waitUntil } from '../../lib/time.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf, unreachedReason } from '../replicas.js';
import { request } from './vm-power.js';

/** How long the guest may take to shut down before its power is cut; null: it is never cut. */
export type CutAfterMs = number | null;

/** How the replicas stop once the guest is off. */
export interface StopPlan {
  /** It stops last: the order to stay off lapses with its view, so a successor would boot the VM. */
  readonly primary: string | null;
  readonly conditions: Readonly<Record<string, StopCondition>>;
}

/** Errors, after which the guest is as it was: SHUTDOWN_TIMEOUT, SHUTDOWN_REFUSED, INTERRUPTED. */
export async function shutDownGuest(
  place: OpenCluster,
  cutAfterMs: CutAfterMs,
  output: Output,
): Promise<StopPlan> {
  if (place.config.vm.kind !== 'qemu') return { primary: null, conditions: forAll(place, ordered) };
  const rows = await fetchAll(place);
  // Otherwise the guest would be off, and its replicas could not be stopped.
  await requireLockOn(
    place,
    answered(rows).map(({ node }) => node),
  );
  if (!isOff(primaryOf(rows)) && (primaryOf(rows) !== null || (await guestsIn(place, rows)).length > 0))
    await powerOff(place, cutAfterMs, output);
  const last = await untilSynced(place, output);
  const conditions = cutAfterMs === null ? await conditionsWhenOff(place, last) : forAll(place, ordered);
  return { primary: primaryOf(last)?.node ?? null, conditions };
}

/** Runs `stop` for `nodes` in the plan's order. Returns each outcome in the order of `nodes`. */
export async function stopInOrder<Result>(
  { primary, conditions }: StopPlan,
  nodes: readonly string[],
  stop: (node: string, condition: StopCondition) => Promise<Result>,
): Promise<PromiseSettledResult<Result>[]> {
  const stopOne = (node: string): Promise<Result> => stop(node, conditions[node]!);
  const backups = new Map(nodes.filter((node) => node !== primary).map((node) => [node, stopOne(node)]));
  const left = (await Promise.allSettled(backups.values())).filter(({ status }) => status === 'rejected');
  const stopPrimary = async (node: string): Promise<Result> => {
    if (left.length <= Object.keys(conditions).length / 2) return stopOne(node);
    throw new FalconError(
      'STOP_REFUSED',
      `${node} keeps running, since the others would boot the VM without it`,
    );
  };
  return Promise.allSettled(nodes.map((node) => backups.get(node) ?? stopPrimary(node)));
}

function isOff(primary: ReplicaStatus | null): boolean {
  return primary !== null && verdictOf(primary).outage === 'stopped';
}

function forAll({ config }: OpenCluster, condition: StopCondition): Record<string, StopCondition> {
  return Object.fromEntries(config.nodes.map(({ name }) => [name, condition]));
}

/** The members whose guests a stop would end, with or without a daemon. A daemon that does not answer may have one. */
async function guestsIn(place: OpenCluster, rows: readonly StatusRow[]): Promise<string[]> {
  const has = async (row: StatusRow): Promise<boolean> => {
    if (!('error' in row)) return hasLiveGuest(row);
    // A host that cannot be asked refuses the stop itself.
    const fate =
      unreachedReason(row) === null
        ? await place
            .host(row.node)
            .fate()
            .catch(() => null)
        : null;
    return fate?.orphan === true || (fate?.running === true && nodeNamed(place.config, row.node).vm);
  };
  const found = await Promise.all(rows.map(has));
  return rows.filter((_row, at) => found[at]).map(({ node }) => node);
}

/** A member that is cut off has missed the power-off, and cannot learn of it. */
async function conditionsWhenOff(
  place: OpenCluster,
  rows: readonly StatusRow[],
): Promise<Record<string, StopCondition>> {
  const conditions = forAll(place, { when: 'off' });
  const cutOff = rows.filter((row) => ('error' in row ? unreachedReason(row) === null : hasLiveGuest(row)));
  const primary = primaryOf(rows);
  if (cutOff.length === 0 || !isOff(primary)) return conditions;
  const fates = await Promise.allSettled(cutOff.map(({ node }) => place.host(node).fate()));
  if (!isOff(await place.host(primary!.node).ask('status'))) return conditions;
  for (const [at, fate] of fates.entries())
    if (fate.status === 'fulfilled')
      conditions[cutOff[at]!.node] = { when: 'off', judgedAfter: fate.value.at };
  return conditions;
}

async function powerOff(place: OpenCluster, cutAfterMs: CutAfterMs, output: Output): Promise<void> {
  using interrupt = new Interrupt();
  try {
    const cut = await untilOff(place, cutAfterMs, interrupt, output);
    if (cut !== undefined)
      output.out(cut === null ? 'the guest has shut down' : `cut the VM's power: ${cut}`);
  } catch (error) {
    await withdraw(place).catch((second: unknown) => {
      if (asFalconError(second).code !== 'LOCK_LOST') output.say(`warning: ${formatError(second)}`);
    });
    throw error;
  }
}

/** Until the order lapses, the primary would press the button, and keep the VM off after a reboot. */
async function withdraw(place: OpenCluster): Promise<void> {
  const primary = primaryOf(await fetchAll(place));
  if (primary?.power.desired !== 'down' || isOff(primary)) return;
  await place
    .host(primary.node)
    .ask('power', { desired: 'running' }, { timeoutMs: boundsOf(place).adminSlowMs });
}

/** Returns why the power is cut. null: the guest has shut down. undefined: there is no guest. */
async function untilOff(
  place: OpenCluster,
  cutAfterMs: CutAfterMs,
  interrupt: Interrupt,
  output: Output,
): Promise<string | null | undefined> {
  const waitMs = cutAfterMs ?? bounds.guestShutdownMs;
  const end = monotonicMs() + waitMs;
  const late = waitMs === 0 ? 'as requested' : `the guest did not shut down within ${waitMs / 1000} s`;
  const progress = new Progress(output);
  for (let askedView: number | null = null; ; await sleep(boundsOf(place).pollMs)) {
    interrupt.check();
    const rows = await untilElected(place);
    const primary = primaryOf(rows);
    if (primary === null || verdictOf(primary).outage === 'waiting')
      return withoutShutdown(place, rows, cutAfterMs);
    if (isOff(primary)) return primary.power.lastHalt === 'cut' ? late : null;
    const leftMs = Math.ceil(end - monotonicMs());
    if (cutAfterMs === null && leftMs <= 0)
      throw new FalconError(
        'SHUTDOWN_TIMEOUT',
        `it keeps running after ${waitMs / 1000} s; run this again when it is off, or cut its power with --force or --timeout`,
      );
    if (leftMs <= -boundsOf(place).shutdownWaitMs) return late;
    const graceMs = cutAfterMs === null ? bounds.neverMs : Math.max(0, leftMs);
    if (askedView !== primary.view && (await request(place, primary, { desired: 'down', graceMs })))
      askedView = primary.view;
    const wait = `waiting for the guest to shut down, at most ${Math.ceil(leftMs / 1000)} s`;
    progress.report(leftMs > 0 ? wait : "cutting the VM's power");
  }
}

/** No primary can press the power button. Errors: SHUTDOWN_REFUSED. */
async function withoutShutdown(
  place: OpenCluster,
  rows: readonly StatusRow[],
  cutAfterMs: CutAfterMs,
): Promise<string | undefined> {
  const guests = await guestsIn(place, rows);
  if (guests.length === 0) return undefined;
  const why =
    answered(rows).length === 0
      ? 'no daemon answers to shut the guest down'
      : primaryOf(rows) === null
        ? 'no primary is reachable to shut the guest down'
        : 'no in-sync guest is reachable to shut down';
  if (cutAfterMs !== null) return why;
  throw new FalconError(
    'SHUTDOWN_REFUSED',
    `${why}, and it is kept on ${listed(guests)}; falcon health shows how it continues, and --force cuts its power`,
  );
}

/** Waits for as long as an election takes. */
async function untilElected(place: OpenCluster): Promise<StatusRow[]> {
  const end = monotonicMs() + bounds.statusWatchMs + 2 * place.config.timing.electionTimeoutMaxMs;
  for (; ; await sleep(boundsOf(place).pollMs)) {
    const rows = await fetchAll(place);
    const mayRun = rows.some((row) => !('error' in row) || row.error.code === 'DAEMON_TIMEOUT');
    if (primaryOf(rows) !== null || !mayRun || monotonicMs() >= end) return rows;
  }
}

/** The primary bounds the last sync itself. After it, any backup can boot with all that the guest wrote. */
async function untilSynced(place: OpenCluster, output: Output): Promise<StatusRow[]> {
  let [rows, reportAt] = [[] as StatusRow[], monotonicMs() + bounds.progressMs];
  const done = async (): Promise<boolean> => {
    rows = await fetchAll(place);
    if (primaryOf(rows)?.power.syncing !== true) return true;
    if (monotonicMs() >= reportAt) {
      reportAt = Infinity;
      output.say("sending the guest's last disk writes to the backups");
    }
    return false;
  };
  await waitUntil(done, { timeoutMs: bounds.lastSyncOffMs, everyMs: boundsOf(place).pollMs });
  return rows;
}
