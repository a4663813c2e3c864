/**
 * The pure core with which a primary manages its backups. It decides which backups are in the in-sync set,
 * which ones output waits for, and which ones need a resync.
 *
 * backup.ts has the states of one backup, commit.ts the output commit rule, and set-entries.ts the log
 * entries that record the in-sync set. session-queue.ts schedules the resyncs.
 *
 * Invariant: a backup is added to the rule before a set that names it is proposed, and is removed from the
 * rule only after a set without it is committed.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { countOnAdoption, hasMember } from '../guest/in-sync.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { View } from '../wire/viewstamp.js';
import {
  assertTransition,
  type Backup,
  type Incoming,
  incomingOf,
  isAwaited,
  isMember,
  type Loaded,
  type Member,
  type Transition,
} from './backup.js';
import {
  candidatesOf,
  catchesUp,
  hasWaitedLong,
  heldMs,
  isSameRule,
  mayProposeSet,
  neededOf,
  ruleOf,
  isWaitFutile,
  whyLagging,
} from './commit.js';
import { isSlow, lagOf } from './lag.js';
import { isBrief, isUrgent } from './session-queue.js';
import { stepOfReturning } from './returning.js';
import { SetEntries } from './set-entries.js';
import type { BackupsEffect, BackupsEvent, BackupsFacts, Capture, CommittedSet, Rule } from './types.js';

const out: Backup = { state: 'out' };

export class BackupsCore {
  /** Called on each state change of a backup, so that tests can check the sequence against the model. */
  trace: (transition: Transition, peer: NodeId, to: Backup) => void = () => undefined;
  private readonly self: NodeId;
  private readonly entries = new SetEntries();
  private readonly backups = new Map<NodeId, Backup>();
  private readonly reachableAt = new Map<NodeId, Milliseconds>();
  private readonly caughtUpAt = new Map<NodeId, Milliseconds>();
  /** The view in which this replica serves as the primary; null: it does not serve. */
  private view: View | null = null;
  /**
   * The backups in this primary's last committed in-sync set, and in every set that it has proposed since;
   * null: it has not committed a set yet.
   */
  private named: readonly NodeId[] | null = null;
  private rule: Rule | null = null;
  private ruleNumber = 0;
  private peers: BackupsFacts['peers'] = [];
  private now: Milliseconds = 0;
  private effects: BackupsEffect[] = [];

  constructor(self: NodeId) {
    this.self = self;
  }

  /**
   * Returns the in-sync set that is proposed and may be committed at any moment, or null if there is none.
   */
  pending(committed: CommittedSet | null): readonly NodeId[] | null {
    return this.entries.pending(committed);
  }

  stateOf(peer: NodeId): Backup['state'] {
    return this.of(peer).state;
  }

  step(event: BackupsEvent, effects: BackupsEffect[]): void {
    this.effects = effects;
    if (event.type === 'tick') this.tick(event);
    else if (event.type === 'captured') this.captured(event);
    else if (event.type === 'loaded') this.loaded(event);
    else this.entries.renew(event.committed);
    this.publishRule();
  }

  private of(peer: NodeId): Backup {
    return this.backups.get(peer) ?? out;
  }

  private move(transition: Transition, peer: NodeId, to: Backup): void {
    assert(peer !== this.self, 'a primary is not its own backup');
    assertTransition(transition, this.of(peer), to);
    this.backups.set(peer, to);
    this.trace(transition, peer, to);
  }

  private publishRule(): void {
    if (this.view === null) return;
    const rule = ruleOf(this.backups, this.named, this.peers);
    if (this.rule !== null && isSameRule(rule, this.rule)) return;
    this.rule = rule;
    this.effects.push({ type: 'rule', view: this.view, number: ++this.ruleNumber, ...rule });
  }

  private captured({ session, peer, op, passive }: Capture): void {
    const backup = this.of(peer);
    // Output from before the capture waits for this checkpoint only if it may come to rely on this backup: if
    // the backup is in the in-sync set, or if no set is committed yet.
    const covered = isMember(backup) ? backup.loaded.covered : this.named === null ? 0 : null;
    const incoming = { session, since: op, covered, passive };
    if (!isMember(backup)) return this.move('capture', peer, { state: 'joining', incoming, awaited: true });
    const kind = backup.loaded.kind === 'active' ? 'active' : 'replaced';
    this.move('capture', peer, { ...backup, loaded: { ...backup.loaded, kind }, incoming });
  }

  private loaded({ session, peer, covered }: Extract<BackupsEvent, { type: 'loaded' }>): void {
    const backup = this.of(peer);
    const incoming = incomingOf(backup);
    if (incoming?.session !== session) return;
    const loaded: Loaded = {
      since: incoming.since,
      covered,
      kind: incoming.passive ? 'passive' : 'active',
      at: this.now,
    };
    this.move('load', peer, isAwaited(backup) ? this.inSync(loaded) : this.returning(loaded));
  }

  private inSync(loaded: Omit<Loaded, 'at'>): Member {
    return { state: 'in-sync', loaded: { ...loaded, at: this.now }, incoming: null };
  }

  private returning(loaded: Loaded): Backup {
    return { state: 'returning', loaded, dueAt: this.now + bounds.streamReturnMs, awaited: false };
  }

  private peersIn(state: Backup['state']): NodeId[] {
    return [...this.backups].filter(([, backup]) => backup.state === state).map(([peer]) => peer);
  }

  private tick(facts: BackupsFacts): void {
    const tickedAt = this.now;
    this.now = facts.now;
    this.peers = facts.peers;
    this.noteReachable(tickedAt, facts);
    const serves = facts.leads && facts.progress.gate === 'open';
    if (!serves || facts.view !== this.view) this.begin(serves, facts);
    if (!serves) return;
    for (const [peer, backup] of this.backups) {
      const session = incomingOf(backup)?.session;
      if (session !== undefined && !facts.sessions.some((one) => one.session === session)) this.abort(peer);
    }
    for (const [peer, backup] of this.backups) if (isMember(backup)) this.updateMember(peer, backup, facts);
    this.resume(facts);
    this.updateReturning(facts);
    this.limitWaiting(facts);
    this.updateInSyncSet(facts);
    this.publishRule();
    this.requestResync(facts);
  }

  /**
   * Resets the state when the view changes or this replica does not serve. A new primary inherits the active
   * backups of the last in-sync set: like its own guest, they cover all released output. A recently seen
   * member counts even if it does not follow this view yet, because a primary that has just handed over will
   * follow in a moment.
   */
  private begin(serves: boolean, { view, committed, unlogged, peers, recentlySeen }: BackupsFacts): void {
    this.view = serves ? view : null;
    this.entries.begin(view);
    this.backups.clear();
    this.named = null;
    this.rule = null;
    if (!serves || unlogged || committed?.members.includes(this.self) !== true) return;
    // An adopted guest has skipped input that the backups have executed.
    if (committed.count === countOnAdoption) return;
    for (const { node, reachable, upToDate, syncOp, passive = false } of peers) {
      const runs = (reachable || recentlySeen.includes(node)) && upToDate && syncOp > 0 && !passive;
      if (runs && committed.members.includes(node))
        this.move('inherit', node, this.inSync({ since: syncOp, covered: 0, kind: 'active' }));
    }
  }

  /**
   * Records when each peer was last reachable. If a member of the in-sync set reconnects, the set's log entry
   * is repeated, because that member may have missed it.
   */
  private noteReachable(tickedAt: Milliseconds, { now, peers, committed }: BackupsFacts): void {
    for (const { node, reachable } of peers) {
      const wasAway = (this.reachableAt.get(node) ?? -Infinity) < tickedAt;
      if (reachable && wasAway && committed?.members.includes(node) === true) this.entries.renew(committed);
      if (reachable) this.reachableAt.set(node, now);
    }
  }

  private abort(peer: NodeId): void {
    const backup = this.of(peer);
    this.move('abort', peer, isMember(backup) ? { ...backup, incoming: null } : out);
  }

  private isSpare(peer: NodeId, facts: BackupsFacts): boolean {
    return this.peersIn('in-sync').filter((other) => other !== peer).length >= neededOf(facts);
  }

  /**
   * Whether an active backup can be left to catch up without a resync: it is merely slow, its output has not
   * differed, and enough other backups are in sync.
   */
  private mayCatchUp(peer: NodeId, facts: BackupsFacts): boolean {
    const backup = this.of(peer);
    const executes = isMember(backup) && backup.loaded.kind === 'active' && backup.incoming === null;
    const agrees = executes && !hasMember(facts.progress.heldDiffering, peer);
    return agrees && isSlow(lagOf(peer, facts)) && this.isSpare(peer, facts);
  }

  /** Marks an in-sync backup as `leaving` if it lags, and takes that back if it has recovered. */
  private updateMember(peer: NodeId, member: Member, facts: BackupsFacts): void {
    const current = facts.progress.heldRule === this.ruleNumber;
    const reachableAt = this.reachableAt.get(peer) ?? 0;
    const spare = this.isSpare(peer, facts);
    const why = whyLagging(peer, member, { current, reachableAt, spare }, facts);
    if (why === null && member.state === 'leaving')
      this.move('recover', peer, { ...member, state: 'in-sync' });
    if (why === null || member.state === 'leaving') return;
    this.move('lag', peer, { ...member, state: 'leaving' });
    this.effects.push({ type: 'lagging', peer, why });
  }

  /**
   * After a failover, picks up the passive backups that follow this primary's checkpoint stream without a
   * resync.
   */
  private resume({ now, peers, sessions, progress: { stream } }: BackupsFacts): void {
    for (const { node } of peers) {
      const isIdle = this.of(node).state === 'out' && !sessions.some(({ peer }) => peer === node);
      if (isIdle && hasMember(stream.continued, node))
        this.move('resume', node, {
          state: 'returning',
          loaded: { since: stream.viewStartOp, covered: 0, kind: 'passive', at: now },
          dueAt: now,
          awaited: false,
        });
    }
  }

  private updateReturning(facts: BackupsFacts): void {
    const urgent = this.peersIn('in-sync').length < neededOf(facts);
    const current = facts.progress.heldRule === this.ruleNumber;
    for (const [peer, backup] of this.backups) {
      if (backup.state !== 'returning') continue;
      if (current && !isSlow(lagOf(peer, facts))) this.caughtUpAt.set(peer, this.now);
      const caughtUpAt = this.caughtUpAt.get(peer) ?? 0;
      const step = stepOfReturning(peer, backup, { urgent, current, caughtUpAt }, facts);
      if (step === 'abort') this.abort(peer);
      else if (step === 'defer') this.move(step, peer, this.returning(backup.loaded));
      else if (step === 'expect') this.move(step, peer, { ...backup, dueAt: this.now, awaited: true });
      else if (step === 'rejoin') this.move(step, peer, this.inSync(backup.loaded));
    }
  }

  /** Stops holding output for a slow resync that output can do without, or whose target has failed. */
  private limitWaiting(facts: BackupsFacts): void {
    const inSync = this.peersIn('in-sync');
    const idle = inSync.filter((peer) => incomingOf(this.of(peer)) === null);
    const isSpare = ({ session }: Incoming): boolean =>
      this.named !== null &&
      inSync.length >= neededOf(facts) &&
      facts.sessions.some((one) => one.session === session && !isUrgent(one.reason));
    for (const [peer, backup] of this.backups) {
      if (incomingOf(backup) === null || !isAwaited(backup)) continue;
      if (backup.state === 'joining' && isSpare(backup.incoming) && isSlow(heldMs(facts)))
        this.move('defer', peer, { ...backup, awaited: false });
      else if (hasWaitedLong(facts) && (idle.length >= neededOf(facts) || !facts.plan.healthy.includes(peer)))
        this.abort(peer);
    }
  }

  /**
   * Proposes the backups that are now in sync as the in-sync set. Once that set is committed, output stops
   * waiting for the `leaving` backups.
   */
  private updateInSyncSet(facts: BackupsFacts): void {
    const inSync = this.peersIn('in-sync');
    const wasAlone = this.named?.length === 0 && ![...this.backups.values()].some(isMember);
    const needsNoWait = wasAlone || (this.named === null && isWaitFutile(this.backups, facts));
    if (!mayProposeSet(inSync.length, this.backups, needsNoWait, facts)) return;
    assert(inSync.length >= facts.plan.least, 'only failures make the in-sync set smaller');
    if (this.named !== null) this.named = [...new Set([...this.named, ...inSync])];
    this.publishRule();
    if (!this.entries.become([this.self, ...inSync], facts, this.effects)) return;
    this.named = inSync;
    for (const [peer, backup] of this.backups)
      if (backup.state === 'leaving') this.exclude(peer, backup, facts);
  }

  private exclude(peer: NodeId, { loaded, incoming }: Member, facts: BackupsFacts): void {
    if (incoming !== null) this.move('exclude', peer, { state: 'joining', incoming, awaited: true });
    else if (loaded.kind === 'passive' || this.mayCatchUp(peer, facts))
      this.move('exclude', peer, this.returning({ ...loaded, at: this.now }));
    else this.move('exclude', peer, out);
  }

  private requestResync(facts: BackupsFacts): void {
    const { now, sessions, peers, committed } = facts;
    const inSync = this.peersIn('in-sync');
    const others = candidatesOf(facts).filter((peer) => !inSync.includes(peer));
    const stuck = others.filter(
      (peer) => !catchesUp(peer, this.of(peer), facts) && !this.mayCatchUp(peer, facts),
    );
    // The target of a background resync (`turn`) is still a candidate: a request upgrades that resync to one
    // that output waits for.
    const idle = stuck.filter((peer) => !sessions.some((one) => one.peer === peer && one.reason !== 'turn'));
    const request = (cause: 'output' | 'spare', candidates: readonly NodeId[]): void => {
      if (candidates.length > 0) this.effects.push({ type: 'resync', cause, candidates });
    };
    if (inSync.length + others.length - stuck.length >= neededOf(facts)) {
      const isReserved = (peer: NodeId): boolean =>
        peers.some(({ node, reserved }) => node === peer && reserved);
      return request('spare', sessions.length > 0 ? [] : idle.filter((peer) => !isReserved(peer)));
    }
    // Wait for a recent resync that is on schedule. If it takes long, try another backup in parallel. The
    // resync of a member of the in-sync set never waits for that of a backup outside the set.
    const recent = sessions.filter(
      ({ reason, startedAt, lagMs }) =>
        isBrief(reason) && !isSlow(lagMs) && now - startedAt < bounds.releaseAloneMs,
    );
    const isNamed = (peer: NodeId): boolean => committed?.members.includes(peer) ?? true;
    if (!recent.some(({ peer }) => isNamed(peer)))
      request('output', recent.length > 0 ? idle.filter(isNamed) : idle);
  }
}
