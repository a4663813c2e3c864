/** What an operator asks of a daemon, and what it answers. */
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import type { Cluster } from '../../api/directory/cluster.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../../api/config/config.js';
import { idOf, nameOf, nodesById } from '../../api/config/membership.js';
import { type Safety, safetyOf, sameSafety } from '../../consensus/safety.js';
import type { NodeId } from '../../consensus/types.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { monotonicMs, sleep, waitUntil } from '../../lib/time.js';
import type { GuestRunner } from '../../ports/guest.js';
import { whyNoLongerSource } from '../../transfer/session.js';
import type { TransferRecord } from '../../transfer/types.js';
import { endArchiveChains, noteComparison } from '../archive/chains.js';
import { demandDone } from '../state/cluster-record.js';
import { MemberNames } from '../member-names.js';
import { transferWithRetries } from './repeated-transfer.js';
import type { RunningConfig } from '../state/running-config.js';
import { publicState, syncRecord, verifyResult } from '../observe/status.js';

export async function transferLeader(
  cluster: Cluster,
  engine: ReplicaEngine,
  { to }: AdminParams<'transfer-leader'>,
): Promise<AdminResult<'transfer-leader'>> {
  let target: NodeId | null = null;
  if (to !== null) {
    target = idOf(cluster.config, to);
    if (target < 0) throw new FalconError('USAGE', `no node ${to}`);
  }
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  const outcome = await transferWithRetries(engine, target, { now: monotonicMs, sleep });
  const names = new MemberNames(nodesById(cluster.config).map((node) => node?.name ?? ''));
  if (outcome.code !== null) throw new FalconError(outcome.code, names.in(outcome.reason));
  return { to: outcome.to === null ? null : nameOf(cluster.config, outcome.to) };
}

/** An operator abandons the guests that these members may have. */
export function boot(
  cluster: Cluster,
  engine: ReplicaEngine,
  { members: names, from }: AdminParams<'boot'>,
): AdminResult<'boot'> {
  const nodes = nodesById(cluster.config);
  const indexOf = (name: string): number => nodes.findIndex((node) => node?.name === name);
  const members = names.map(indexOf);
  if (members.length === 0 || members.includes(-1))
    throw new FalconError('REQUEST_INVALID', 'a list of nodes by their names', { path: 'members' });
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  if (from !== null && indexOf(from) < 0)
    throw new FalconError('REQUEST_INVALID', 'a node by its name', { path: 'from' });
  const refused = engine.vm.discardMembers(members, from === null ? null : indexOf(from));
  if (refused !== null) throw new FalconError('BOOT_REFUSED', refused);
  return {
    waitsFor: (engine.vm.admin.status.bootWait?.members ?? []).map((member) =>
      nameOf(cluster.config, member),
    ),
  };
}

/** The member that a request to the primary is about. */
export function backup(
  cluster: Cluster,
  engine: ReplicaEngine,
  { node: name }: AdminParams<'check-disks'>,
): NodeId {
  const nodes = nodesById(cluster.config);
  const node = nodes.findIndex((candidate) => candidate?.name === name);
  if (node < 0) throw new FalconError('REQUEST_INVALID', 'a node by its name', { path: 'node' });
  if (nodes[node]?.vm !== true) throw new FalconError('SYNC_REFUSED', `${name} runs no guest`);
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  return node;
}

/** Resyncs that output waits for may run first. */
const triesMax = 20;

/** Errors: LEADERSHIP_LOST. */
function lasting<T>(outcome: T | null): T {
  if (outcome === null) throw new FalconError('LEADERSHIP_LOST', 'the request is forgotten with it');
  return outcome;
}

/**
 * The error for an aborted session. After a loss of leadership, the request can be repeated at the next
 * primary.
 */
function givenUp(code: 'VERIFY_ABANDONED' | 'SYNC_ABANDONED', why: string): FalconError {
  return new FalconError(why === whyNoLongerSource ? 'LEADERSHIP_LOST' : code, why);
}

/**
 * Runs a session that compares more than an ordinary resync, so neither a running session nor one that output
 * waited for can replace it. Errors: LEADERSHIP_LOST, SYNC_ABANDONED.
 */
async function resyncWhole(engine: ReplicaEngine, node: NodeId): Promise<TransferRecord> {
  for (let tries = 0; tries < triesMax; tries++) {
    const record = lasting(await engine.vm.sync(node, 'mended'));
    if (record.reason === 'mended') return record;
  }
  throw new FalconError('SYNC_ABANDONED', 'the member is needed for other resyncs');
}

/** Resyncs a member from this primary's guest, and returns the session's record. */
export async function sync(
  cluster: Cluster,
  engine: ReplicaEngine,
  params: AdminParams<'sync'>,
): Promise<AdminResult<'sync'>> {
  const nodes = nodesById(cluster.config);
  const node = backup(cluster, engine, params);
  const reason = engine.vm.verdict()?.members.find((member) => member.node === node)?.reason;
  if (reason?.code === 'CPU_MISMATCH') throw new FalconError(reason.code, reason.detail);
  // Also beforehand: a resync that is aborted, or loses its primary, may have repaired some blocks.
  if (params.whole) await endArchiveChains(engine);
  const record = params.whole ? await resyncWhole(engine, node) : lasting(await engine.vm.sync(node));
  if (!record.ok) throw givenUp('SYNC_ABANDONED', record.why);
  if (params.whole) await noteComparison(engine, node, 'equal');
  return syncRecord(record, (index) => nodes[index]?.name ?? String(index));
}

/** Compares a member's guest with this primary's, and reports how much of them differs. */
export async function verify(
  cluster: Cluster,
  self: NodeConfig,
  engine: ReplicaEngine,
  { node: name }: AdminParams<'verify'>,
): Promise<AdminResult<'verify'>> {
  const nodes = nodesById(cluster.config);
  const node = nodes.findIndex((candidate) => candidate?.name === name);
  if (node < 0) throw new FalconError('REQUEST_INVALID', 'a node by its name', { path: 'node' });
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  if (name === self.name) throw new FalconError('VERIFY_REFUSED', `${self.name} is the primary`);
  if (nodes[node]?.vm !== true) throw new FalconError('VERIFY_REFUSED', `${name} runs no guest`);
  const outcome = lasting(await engine.vm.sessions.verify(node));
  if ('refused' in outcome) throw new FalconError('VERIFY_REFUSED', outcome.refused);
  if (!outcome.ok) throw givenUp('VERIFY_ABANDONED', outcome.why);
  return verifyResult(outcome, self.name, (index) => nodes[index]?.name ?? String(index));
}

/** Sets the VM's desired power state. Errors: NOT_PRIMARY, CHANGE_REFUSED, LEADERSHIP_LOST. */
export async function power(
  engine: ReplicaEngine,
  { desired, graceMs }: AdminParams<'power'>,
): Promise<AdminResult<'power'>> {
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  // With `running`, it is the time for which a power-off still counts as the effect of an earlier press.
  const fallbackMs = desired === 'down' ? bounds.neverMs : bounds.guestShutdownMs;
  demandDone(await engine.vm.admin.setPower(desired, graceMs ?? fallbackMs), 'CHANGE_REFUSED');
  return {};
}

/** Changes what members rely on of each other, through the log. Answers when all go by it. */
export async function changeSafety(
  running: RunningConfig,
  engine: ReplicaEngine,
  params: AdminParams<'change-safety'>,
): Promise<AdminResult<'change-safety'>> {
  const { current } = running;
  const wanted = safetyOf(withSafety(current, params as Safety));
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  if (wanted.durability === 'memory' && current.nodes.length === 1)
    throw new FalconError(
      'CHANGE_REFUSED',
      'durability: the log on the disk of the only member is all there is',
    );
  const { count, next } = engine.safety.state;
  if (next !== null) throw new FalconError('CHANGE_REFUSED', 'another change is under way');
  const decided = (): boolean => {
    const { state } = engine.safety;
    if (engine.role !== 'primary') throw new FalconError('LEADERSHIP_LOST', 'see falcon config show');
    if (sameSafety(state.inForce, wanted) && state.next === null)
      return state.count === 0 || engine.safety.isShared;
    if (state.count > count) return state.next === null;
    const missing = engine.safety.ask(wanted).map((member) => nameOf(current, member));
    if (missing.length === 0) return false;
    throw new FalconError(
      'CHANGE_REFUSED',
      `all members must take it, and ${missing.join(', ')} cannot be reached`,
    );
  };
  await waitUntil(() => Promise.resolve(decided()), {
    timeoutMs: bounds.adminTransferMs,
    everyMs: bounds.safetyRetryMs,
  });
  const { inForce } = engine.safety.state;
  if (!sameSafety(inForce, wanted))
    throw new FalconError('CHANGE_ABANDONED', 'a member did not take it in time; nothing has changed');
  return inForce;
}

/** Errors: CONFIG_INVALID. */
export function withSafety(config: ClusterConfig, { durability, ...timing }: Safety): ClusterConfig {
  return parseConfig({ ...config, durability, timing: { ...config.timing, ...timing } });
}

/** Dumps the core of a frozen guest to a file on this host. Errors: GUEST_WRONG_STATE. */
export async function dumpGuest(
  engine: ReplicaEngine,
  guest: GuestRunner | null,
  { paged }: AdminParams<'dump'>,
): Promise<AdminResult<'dump'>> {
  demandFrozen(engine);
  if (guest === null) throw new FalconError('GUEST_WRONG_STATE', 'this replica runs no guest');
  return { path: await guest.dump(paged, bounds.adminDumpMs) };
}

/** Errors: GUEST_WRONG_STATE. */
export function discardGuest(engine: ReplicaEngine, { force }: AdminParams<'discard'>, now: number): object {
  const { guest } = engine.vm;
  const isPaused = force === true && (guest.state.phase === 'adopted' || guest.has('resume-failed'));
  if (!isPaused) demandFrozen(engine);
  guest.end({ cause: 'order', order: 'discard' });
  if (!isPaused) engine.vm.guard.repaired(now);
  return {};
}

function demandFrozen({ vm: { guest } }: ReplicaEngine): void {
  if (guest.state.phase !== 'quarantined')
    throw new FalconError('GUEST_WRONG_STATE', `the guest is not frozen but ${publicState(guest.state)}`);
}
