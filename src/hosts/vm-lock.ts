/**
 * The lock of a VM, as its command holds it: on every host that it can reach. Each host enforces its own part
 * (session-lock.ts). This side stops the command's steps everywhere once any host has ended the lock, or too few have it.
 */
import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';

import type { ReplicaStatus } from '../api/admin/status.js';
import { nodeNamed, openLastGood, type ClusterPlace } from '../api/directory/cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { monotonicMs } from '../lib/time.js';
import { newHolder, type Holder } from './lock-file.js';
import { lockedError, lockedText } from './session-lock.js';
import type { HostSession } from './session.js';
import { asCommand, currentCommand, sayOnStderr, sessionOf, type CommandScope } from './sessions.js';

export interface LockTerms {
  /**
   * `majority`: of the hosts, or the primary's, since hosts need no ssh keys for each other.
   * `any`: those that can be reached. It is for commands about one replica, and for those that work without a majority.
   */
  readonly needs: 'majority' | 'any';
  /** Commands that only wait for the guest, and lose their lock to this one. */
  readonly overrides?: readonly string[];
}

/** A host's reply to the request for its lock. */
type Grant =
  | { readonly state: 'taken'; readonly connection: object | null }
  | { readonly state: 'absent' }
  | { readonly state: 'held'; readonly holder: Holder | null }
  | { readonly state: 'failed'; readonly error: FalconError };

/**
 * Runs `work` under the VM's lock. A command that holds it already keeps it.
 * Errors: VM_LOCKED, HOST_UNREACHABLE, VERSION_MISMATCH, those of openLastGood and `work`.
 */
export async function withLock<Result>(
  directory: string,
  terms: LockTerms,
  work: () => Promise<Result>,
): Promise<Result> {
  const scope = currentCommand();
  if (scope === undefined) return asCommand('(library)', sayOnStderr, () => withLock(directory, terms, work));
  if (scope.lock !== null) return work();
  scope.lock = await acquire(openLastGood(directory), terms, scope);
  return work().finally(releaseLock);
}

/** For a command that has taken its last step, and only waits from here on. */
export async function releaseLock(): Promise<void> {
  const scope = currentCommand();
  const lock = scope?.lock;
  if (scope === undefined || lock == null) return;
  scope.lock = null;
  await lock.release();
}

/** Before a command changes files of a replica itself. Errors: LOCK_LOST. */
export async function confirmLock(): Promise<void> {
  await currentCommand()?.lock?.confirm();
}

/** Before a change that must not stop halfway. Errors: those with which a step on one of these members' hosts would fail. */
export async function requireLockOn(place: ClusterPlace, nodes: readonly string[]): Promise<void> {
  for (const name of nodes)
    await currentCommand()?.lock?.admit(sessionOf(place, nodeNamed(place.config, name)));
}

async function acquire(
  place: ClusterPlace,
  terms: LockTerms,
  { command, say }: CommandScope,
): Promise<VmLock> {
  let announced: string | undefined;
  for (const end = monotonicMs() + bounds.lockWaitMs; ;) {
    const lock = new VmLock(place, newHolder(command), terms);
    const other = await lock.take().catch(async (error: unknown) => {
      await lock.release();
      throw error;
    });
    if (other === undefined) return lock;
    // Two commands may each have a part. Both let go, and try again at different times.
    await lock.release();
    if (monotonicMs() >= end) throw lockedError(place.directory, other);
    const process = `${other?.machine} ${other?.pid} ${other?.command}`;
    if (announced !== process) say(`waiting: ${lockedText(place.directory, other)}`);
    announced = process;
    await sleep(randomInt(bounds.pollMs, bounds.lockCheckMs));
  }
}

export class VmLock {
  private readonly place: ClusterPlace;
  private readonly holder: Holder;
  private readonly terms: LockTerms;
  /** For each member that the command has begun with. Members on one machine share a session. */
  private readonly sessions: readonly HostSession[];
  private readonly asked = new Map<HostSession, Promise<Grant>>();
  private readonly grants = new Map<HostSession, Grant>();
  private readonly released = new AbortController();
  private keepAlive: NodeJS.Timeout | undefined;
  /** How many members must stay locked. */
  private quorum = 0;
  private loss: FalconError | null = null;

  constructor(place: ClusterPlace, holder: Holder, terms: LockTerms) {
    this.place = place;
    this.holder = holder;
    this.terms = terms;
    this.sessions = place.config.nodes.map((node) => sessionOf(place, node));
  }

  /** Returns the holder of a part that it could not take; undefined: the lock is taken. Errors: those of the hosts. */
  async take(): Promise<Holder | null | undefined> {
    const majority = Math.floor(this.sessions.length / 2) + 1;
    this.keepAlive = setInterval(() => void this.renew(), bounds.sshAliveMs).unref();
    await this.askAll(majority);
    const grants = [...this.grants.values()];
    const busy = grants.find((grant) => grant.state === 'held');
    if (busy !== undefined) return busy.holder;
    this.quorum = Math.min(majority, this.lockedMembers);
    const errors = grants.flatMap((grant) => (grant.state === 'failed' ? [grant.error] : []));
    const [first] = errors;
    if (first === undefined || this.quorum === majority) return undefined;
    const stuck = errors.find(({ code }) => code === 'VM_LOCKED');
    if (stuck !== undefined && this.quorum === 0) throw stuck;
    if (this.terms.needs === 'any' || (await this.hasPrimary())) return undefined;
    const causes = errors.map(({ detail }) => detail).join('; ');
    throw new FalconError(
      first.code,
      `nothing was changed, since no majority of the hosts can be locked: ${causes}`,
    );
  }

  /** Before each step. A host that has come up since, or is new, is locked now. Errors: LOCK_LOST, VM_LOCKED, those of the host. */
  async admit(session: HostSession): Promise<string | undefined> {
    this.requireHeld();
    const isPending = this.asked.has(session) && !this.grants.has(session);
    if (!this.isLocked(session)) await (isPending ? this.asked.get(session) : this.ask(session));
    this.requireHeld();
    const grant = this.grants.get(session);
    // No command can lock a host whose file system has become read-only, and its replica must still stop.
    if (grant?.state === 'failed' && (grant.error.code !== 'LOCK_UNUSABLE' || this.terms.needs !== 'any'))
      throw grant.error;
    return grant?.state === 'taken' ? this.holder.id : undefined;
  }

  /** Errors: LOCK_LOST, VM_LOCKED. */
  async confirm(): Promise<void> {
    // A reply that has waited for this process proves nothing.
    for (let askedAt = -Infinity; monotonicMs() - askedAt > bounds.adminRequestMs;) {
      askedAt = monotonicMs();
      await Promise.race([this.renew(), sleep(bounds.lockStragglerMs, undefined, { ref: false })]);
      this.requireHeld();
    }
  }

  /** A host that does not reply ends its part when the connection ends, or after its silence. */
  async release(): Promise<void> {
    clearInterval(this.keepAlive);
    const granted = [...this.asked.keys()].filter((session) => this.isLocked(session));
    const unlock = (session: HostSession, signal: AbortSignal): Promise<unknown> =>
      session.request('unlock', {}, bounds.adminSlowMs, signal).catch(() => undefined);
    // A host that has not replied in time may still take the lock.
    for (const session of this.asked.keys())
      if ((this.grants.get(session)?.state ?? 'failed') === 'failed' && session.connection !== null)
        void unlock(session, this.released.signal);
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), bounds.adminRequestMs);
    await Promise.all(granted.map((session) => unlock(session, late.signal)));
    clearTimeout(timer);
    this.released.abort();
  }

  /** A dead host does not even refuse the connection, so it is not waited for once enough others have replied. */
  private async askAll(majority: number): Promise<void> {
    const enough = Promise.withResolvers<void>();
    let timer: NodeJS.Timeout | undefined;
    const ask = async (session: HostSession): Promise<void> => {
      const { state } = await this.ask(session);
      if (state === 'held' || this.lockedMembers >= majority)
        timer ??= setTimeout(enough.resolve, bounds.lockStragglerMs);
    };
    await Promise.race([Promise.all([...new Set(this.sessions)].map(ask)), enough.promise]);
    clearTimeout(timer);
  }

  private ask(session: HostSession): Promise<Grant> {
    const { holder, terms } = this;
    const params = { cluster: this.place.config.cluster, holder, overrides: terms.overrides ?? [] };
    this.grants.delete(session);
    const asked = session
      .request('lock', params, bounds.adminSlowMs, this.released.signal)
      .then(
        (reply): Grant => (reply.state === 'taken' ? { ...reply, connection: session.connection } : reply),
        (error: unknown): Grant => ({ state: 'failed', error: lockFailure(session, asFalconError(error)) }),
      )
      .then((grant) => {
        this.grants.set(session, grant);
        return grant;
      });
    this.asked.set(session, asked);
    return asked;
  }

  private isLocked(session: HostSession): boolean {
    const grant = this.grants.get(session);
    return grant?.state === 'taken' && grant.connection !== null && grant.connection === session.connection;
  }

  private get lockedMembers(): number {
    return this.sessions.filter((session) => this.isLocked(session)).length;
  }

  private requireHeld(): void {
    for (const grant of this.grants.values())
      if (grant.state === 'held') this.loss ??= lockedError(this.place.directory, grant.holder);
    if (this.lockedMembers < this.quorum)
      this.loss ??= new FalconError('LOCK_LOST', 'the connections to too many hosts have ended');
    if (this.loss !== null) throw this.loss;
  }

  private async renew(): Promise<void> {
    const renew = async (session: HostSession): Promise<void> => {
      try {
        await session.request('keep-lock', { id: this.holder.id }, bounds.adminSlowMs, this.released.signal);
      } catch (error) {
        if (asFalconError(error).code === 'LOCK_LOST') this.loss ??= asFalconError(error);
      }
    };
    await Promise.all([...this.grants.keys()].filter((session) => this.isLocked(session)).map(renew));
  }

  private async hasPrimary(): Promise<boolean> {
    const { cluster, nodes } = this.place.config;
    const leads = async (session: HostSession, at: number): Promise<boolean> => {
      if (!this.isLocked(session)) return false;
      const request = { cluster, node: nodes[at]!.name, method: 'status' };
      const status = await session.request('ask', request, bounds.adminRequestMs).catch(() => null);
      return (status as ReplicaStatus | null)?.role === 'primary';
    };
    return (await Promise.all(this.sessions.map(leads))).includes(true);
  }
}

function lockFailure({ destination }: HostSession, error: FalconError): FalconError {
  if (error.code === 'METHOD_UNKNOWN')
    return new FalconError(
      'VERSION_MISMATCH',
      `${destination} has an earlier release; install this one there`,
    );
  return error.code === 'DAEMON_TIMEOUT' ? new FalconError('HOST_UNREACHABLE', error.detail) : error;
}
