/**
 * When output may leave with `output.release: compared`: as soon as all members of the in-sync set have said the same, at least f
 * besides the primary, or as many as have a guest.
 *
 * A member gets into the set as a copy of the primary's guest, and stays in it while it says what the primary's guest says. One that
 * says something else, or nothing for too long, is made a copy again: at once if output needs it, otherwise at a pace that clients
 * do not feel. The data plane compares (native/plane/comparison.h); it goes by whoever any set names that may be committed, so the
 * rule is widened before an entry is proposed, and narrowed when it is committed.
 *
 * A passive backup says nothing. It stays in the set while it acknowledges the epochs of the checkpoint stream in time.
 */
import type { CoreOptions, Milliseconds, NodeId } from '../consensus/types.js';
import { backupsWanted } from '../guest/member-changes.js';
import { bounds } from '../lib/bounds.js';
import { HealPace } from '../output/heal-pace.js';
import type { Relied } from '../ports/data-plane.js';
import { isAwaited } from '../transfer/schedule.js';
import type { PeerFacts } from '../transfer/types.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op, View } from '../wire/viewstamp.js';
import { CopyRequests } from './copy-requests.js';
import { hasMember } from '../guest/in-sync.js';
import type { InSyncSet } from '../guest/in-sync.js';
import { idle, promising } from './release.js';
import type { Capture, ReleaseFacts, ReleasePolicy, ReleasePorts } from './release.js';
import { SetEntries } from './set-entries.js';
import { StreamReturns } from './stream-returns.js';

/** A member that is level with this guest, or was when a set that names it was committed. */
interface Level {
  /** The vm-sync by which its guest became what it is. */
  readonly since: Op;
  /** The last output that it has with that copy. */
  readonly covered: number;
  readonly passive: boolean;
  /** Passive, and a later session has ended the stream that it joined at `since`. */
  readonly replaced?: true;
  readonly at: Milliseconds;
  /** When its connection was there last. */
  seenAt: Milliseconds;
  why?: string | null;
}

interface Joining {
  readonly session: SessionId;
  readonly relied: Relied;
  readonly passive: boolean;
}

export class ComparedRelease implements ReleasePolicy {
  private readonly options: Pick<CoreOptions, 'self' | 'members'>;
  private readonly ports: ReleasePorts;
  private readonly set: InSyncSet;
  readonly entries: SetEntries;
  private readonly pace = new HealPace();
  private view: View = 0;
  private now: Milliseconds = 0;
  private readonly level = new Map<NodeId, Level>();
  /** A set that this primary has proposed is committed: before, nothing leaves. */
  private open = false;
  /** Peers that some set names which is committed, or may be. */
  private relied: readonly NodeId[] = [];
  /** Nobody is relied on, and the set says so. */
  private alone = false;
  /** Members that a captured state is on its way to. */
  private readonly joining = new Map<NodeId, Joining>();
  /** The same, but output no longer waits: they catch up by the stream. */
  private readonly trailing = new Map<NodeId, SessionId>();
  private readonly returns = new StreamReturns();
  private told = '';
  private rule = 0;
  /** Output has not been looked at in this view. */
  private fresh = true;
  private readonly requests: CopyRequests;
  private readonly copiedAt = new Map<NodeId, Milliseconds>();
  private readonly away = new Set<NodeId>();

  constructor(options: Pick<CoreOptions, 'self' | 'members'>, set: InSyncSet, ports: ReleasePorts) {
    this.options = options;
    this.set = set;
    this.ports = ports;
    this.entries = new SetEntries(set, ports);
    this.requests = new CopyRequests((peer, reason) => ports.sync(peer, reason));
  }

  captures({ session, peer, op, passive = false }: Capture): void {
    this.returns.forget(peer);
    const known = this.relied.includes(peer) ? this.level.get(peer) : undefined;
    // Whatever it is fed from now on belongs to this session.
    if (known?.passive === true) this.level.set(peer, { ...known, replaced: true });
    // What was said before needs the copy only if this member is relied on for it.
    const covered = known === undefined && this.open ? null : (known?.covered ?? 0);
    this.joining.set(peer, { session, passive, relied: { peer, since: op, covered } });
    this.tell();
  }

  copied({ peer, session, op }: Capture, until: number): void {
    this.requests.copied(peer);
    this.copiedAt.set(peer, this.now);
    if (this.trailing.get(peer) === session) this.returns.left({ peer, since: op }, this.now);
    this.trailing.delete(peer);
    const joining = this.joining.get(peer);
    if (joining?.session !== session) return;
    this.joining.delete(peer);
    this.pace.healed(peer, this.now);
    this.admit(peer, { since: op, covered: until, passive: joining.passive });
    this.tell();
  }

  /** Output goes on waiting for the member: the next set will name it. */
  private admit(peer: NodeId, level: Pick<Level, 'since' | 'covered' | 'passive'>): void {
    this.level.set(peer, { ...level, at: this.now, seenAt: this.now });
    this.alone = false;
    if (!this.relied.includes(peer)) this.relied = [...this.relied, peer];
  }

  tick(facts: ReleaseFacts): void {
    const { now, view, leads, progress, peers, sessions, plan } = facts;
    this.now = now;
    const serves = leads && progress.gate === 'open';
    if (view !== this.view || !serves) this.begin(view);
    if (!serves) return;
    for (const [peer, { session }] of this.joining)
      if (!sessions.some((one) => one.session === session)) this.joining.delete(peer);
    if (this.fresh) this.takeOver(facts);
    const { members } = this.options;
    const guests = peers
      .filter(({ node, reachable, ready }) => reachable && ready && !plan.spared.includes(node))
      .map(({ node }) => node);
    this.lookWhoIsBack(peers);
    const good = [...this.level.keys()].filter((node) => this.isGood(node, facts));
    const needed = Math.max(plan.least, Math.min(backupsWanted(members.length), Math.max(guests.length, 1)));
    good.push(...this.takeBack(facts, guests, good.length < needed));
    // Where no other guest can be reached, there is no copy to wait for.
    const patienceMs = guests.length === 0 ? bounds.comparedLateMs : bounds.releaseAloneMs;
    const waitsLong = progress.heldSince !== null && now - progress.heldSince > patienceMs;
    if (good.length >= needed) this.leaveSparesBehind(facts);
    if (waitsLong) this.dropJoining(good, needed, facts);
    const makesDo = (waitsLong || this.alone) && this.joining.size === 0 && good.length >= plan.least;
    if (good.length >= needed || makesDo) this.relyOn(good);
    this.tell();
    const others = guests.filter((node) => !good.includes(node));
    const apart = others.filter((node) => !this.isFed(node, progress));
    this.sync(facts, apart, needed - good.length - (others.length - apart.length));
  }

  /** It catches up by the stream, and needs no session. */
  private isFed(node: NodeId, progress: ReleaseFacts['progress']): boolean {
    const { passive = false, replaced = false } = this.level.get(node) ?? {};
    return hasMember(progress.stream.fed, node) && (this.returns.has(node) || (passive && !replaced));
  }

  private takeBack({ now, progress }: ReleaseFacts, guests: readonly NodeId[], urgent: boolean): NodeId[] {
    const judged = progress.heldRule === this.rule;
    const returned = this.returns.tick({ now, stream: progress.stream, judged, guests, urgent });
    for (const { peer, since } of returned) this.admit(peer, { since, covered: 0, passive: true });
    return returned.map(({ peer }) => peer);
  }

  private leaveSparesBehind({ now, progress, sessions }: ReleaseFacts): void {
    if (now - (progress.heldSince ?? now) <= bounds.streamLateMs) return;
    for (const { peer, session, reason } of sessions) {
      if (isAwaited(reason) || this.joining.get(peer)?.passive !== true || this.relied.includes(peer))
        continue;
      this.joining.delete(peer);
      this.trailing.set(peer, session);
    }
  }

  /** Output stops waiting for checkpoints that it can do without, or whose member has failed. Those members lack what leaves then. */
  private dropJoining(good: readonly NodeId[], needed: number, { plan }: ReleaseFacts): void {
    const enough = good.filter((node) => !this.joining.has(node)).length >= needed;
    for (const peer of this.joining.keys())
      if (enough || !plan.healthy.includes(peer)) this.joining.delete(peer);
  }

  private begin(view: View): void {
    this.view = view;
    this.entries.begin(view);
    this.pace.forget();
    this.level.clear();
    this.open = false;
    this.relied = [];
    this.alone = false;
    this.joining.clear();
    this.trailing.clear();
    this.returns.forget(null);
    this.told = '';
    this.fresh = true;
    this.requests.forget();
    this.copiedAt.clear();
  }

  /** Members of the set that there was have said all that has left, as this guest has. Whoever has handed over will follow in a moment. */
  private takeOver({ peers, lively }: ReleaseFacts): void {
    this.fresh = false;
    const members = this.set.current?.members ?? [];
    if (!members.includes(this.options.self)) return;
    for (const { node, reachable, whole, syncOp } of peers.filter(({ passive }) => passive !== true))
      if (members.includes(node) && (reachable || lively.includes(node)) && whole && syncOp > 0)
        this.level.set(node, { since: syncOp, covered: 0, passive: false, at: this.now, seenAt: this.now });
  }

  /** Why the member's word does not count any more; null: it does. */
  private whyNot(node: NodeId, { now, peers, progress, sessions, plan }: ReleaseFacts): string | null {
    const level = this.level.get(node)!;
    const facts = peers.find((peer) => peer.node === node);
    // What the data plane says of a member goes by the copy that it has been told of.
    const judged = progress.heldRule === this.rule && this.relied.includes(node);
    const is = (mask: number): boolean => judged && !level.passive && hasMember(mask, node);
    const waitedMs = now - Math.max(progress.heldSince ?? now, level.at);
    if (plan.spared.includes(node)) return 'it is reserved for other work';
    if (level.passive && !this.isFed(node, progress)) return 'it has left the checkpoint stream';
    if (level.passive && hasMember(progress.stream.late, node)) return 'it acknowledges checkpoints late';
    if (is(progress.heldDiffering)) return "its guest's output differs";
    if (is(progress.heldUnsaid) && waitedMs > bounds.comparedLateMs) return 'its guest is late';
    // A connection that is made anew changes nothing about the guest.
    if (facts?.reachable !== true) {
      const patienceMs = progress.heldSince === null ? bounds.releaseAloneMs : bounds.comparedAwayMs;
      return now - level.seenAt <= patienceMs ? null : 'it is unreachable';
    }
    level.seenAt = now;
    // What it said before it was a copy may still come.
    if (now - level.at <= bounds.comparedLateMs) return null;
    if (sessions.some(({ peer }) => peer === node) && !facts.whole) return 'it is being resynced';
    return facts.whole && facts.syncOp === level.since ? null : 'it has another guest, or none';
  }

  private isGood(node: NodeId, facts: ReleaseFacts): boolean {
    const why = this.whyNot(node, facts);
    const level = this.level.get(node)!;
    if (why !== null && why !== level.why)
      this.ports.log('info', 'output does not wait for this member now', { peer: node, why });
    level.why = why;
    return why === null;
  }

  /** Who was away may not know the set, and reads of it in another entry. */
  private lookWhoIsBack(peers: readonly PeerFacts[]): void {
    for (const { node, reachable } of peers) {
      if (!reachable) this.away.add(node);
      else if (this.away.delete(node) && this.set.current?.members.includes(node) === true)
        this.entries.isAway();
    }
  }

  private relyOn(good: readonly NodeId[]): void {
    const next = [this.options.self, ...good];
    if (!this.entries.has(next)) {
      this.alone = false;
      this.relied = [...new Set([...this.relied, ...good])];
      this.tell();
    }
    if (!this.entries.become(next, this.now)) return;
    this.open = true;
    this.relied = good;
    this.alone = good.length === 0;
    for (const [peer, { since, passive, replaced = false }] of this.level) {
      if (good.includes(peer)) continue;
      this.level.delete(peer);
      if (passive && !replaced) this.returns.left({ peer, since }, this.now);
    }
  }

  /** The data plane learns by whom output goes. */
  private tell(): void {
    const joining = [...this.joining.values()].map(({ relied }) => relied);
    for (const { peer, since } of this.returns.awaited) joining.push({ peer, since, covered: 0 });
    const others = this.relied
      .filter((node) => !this.joining.has(node))
      .map((peer): Relied => {
        const { since, covered } = this.level.get(peer)!;
        return { peer, since, covered };
      });
    const relied = this.open ? [...others, ...joining] : [];
    const until = this.alone && joining.length === 0 ? null : 0;
    const rule = JSON.stringify([until, relied]);
    if (rule === this.told) return;
    this.told = rule;
    this.ports.plane.releaseOutput(this.view, until, ++this.rule, relied);
  }

  /** `others`: guests that output does not go by. `lacking`: how many of them it waits for, or soon will. */
  private sync(facts: ReleaseFacts, others: readonly NodeId[], lacking: number): void {
    const { now, sessions, peers } = facts;
    if (!this.requests.isDue(now) || (lacking <= 0 && sessions.length > 0)) return;
    const free = idle(others, facts);
    for (const node of free) this.pace.ask(node, 'it is out of the in-sync set', now);
    const inSet = (peer: NodeId): boolean => this.set.membership(peer) === 'in';
    const coming = promising(facts);
    if (coming.some(({ peer }) => inSet(peer))) return;
    // A member of the set does not wait for the resync of one outside of it.
    const urgent = coming.length > 0 ? free.filter(inSet) : free;
    const reserved = (peer: NodeId): boolean => peers.some((one) => one.node === peer && one.reserved);
    const wanted =
      lacking > 0
        ? urgent
        : this.pace
            .due(now)
            .map(({ member }) => member)
            .filter((peer) => !reserved(peer));
    // The newest copy needs the least.
    const copiedAt = (peer: NodeId): number => this.copiedAt.get(peer) ?? 0;
    this.requests.ask(wanted, now, (a, b) => copiedAt(b) - copiedAt(a), lacking > 0 ? 'asked' : 'turn');
  }
}
