/**
 * What is done when something is noticed. A function from events to effects; it reads no clock and waits for nothing.
 *
 *   scope    severity     another member could take over              nobody else could
 *   -------  -----------  ------------------------------------------  ------------------------------------------
 *   host     corrected    noted; a row of them is as `recoverable`    noted
 *   host     recoverable  a primary hands over to a host without      noted, and done as soon as somebody could
 *                         trouble, a backup lets others stand first
 *   host     fatal        the guest is frozen                         noted: the guest goes on
 *   guest    fatal        the guest is frozen: nothing can use it     the same; then the VM boots anew, as it does
 *                                                                     whenever nobody can have a guest
 *   service  recoverable  the guest is made a copy of another's       all have it: boot anew, as often as the
 *                                                                     operator allows
 *   service  fatal        another member leads, and is asked too   all answer wrongly: boot anew, in the same way
 *
 * All guests take the same input, and hosts share racks, so one cause can strike many. So a replica says what it has, waits until the
 * others have had time to say the same, and gives its guest up only for one that is well. Of those that would give up at once, the one with the
 * lowest number keeps its guest. Only a primary gives up for its host without waiting: every moment counts, and the others wait.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { ErrorTally } from './error-tally.js';
import { plights } from './types.js';
import type {
  Decision,
  GuardEffect,
  GuardEvent,
  GuardFacts,
  GuardOptions,
  Observation,
  Plight,
} from './types.js';

interface Trouble {
  readonly because: Observation;
  readonly since: Milliseconds;
  readonly decideAt: Milliseconds;
  /** It was looked into, and nothing could be done yet. */
  readonly postponed?: boolean;
}

/** What a peer said counts for so many times the grace. */
const saidTimes = 4;
/** A hand-over that did not come about is tried again after so many times the grace. */
const retryTimes = 20;
const nobody: GuardFacts = {
  leads: false,
  serves: false,
  whole: false,
  inSync: false,
  fit: [],
  owing: [],
  live: [],
  holders: [],
};

export class GuardPolicy {
  private readonly options: GuardOptions;
  private facts: GuardFacts = nobody;
  private readonly tally = new ErrorTally();
  private corrected: { readonly at: Milliseconds; readonly count: number }[] = [];
  private advisedAt = -Infinity;
  private said: Plight = 'none';
  /** Of the guest, or of the service inside. */
  private guest: Trouble | null = null;
  /** The host must not have this guest any longer. */
  private unsafe: Trouble | null = null;
  /** The host is worse than others. */
  private worse: (Trouble & { readonly until: Milliseconds; readonly leaveAt: Milliseconds }) | null = null;
  private readonly peers = new Map<NodeId, { readonly plight: Plight; readonly at: Milliseconds }>();
  /** Since when each of them could take over, and since when the guests of those that were ill are well. */
  private readonly fitSince = new Map<NodeId, Milliseconds>();
  private readonly wellSince = new Map<NodeId, Milliseconds>();
  /** When each of them last owed a response. */
  private readonly owedAt = new Map<NodeId, Milliseconds>();
  /** Those that have owed nothing at some moment of the trouble here. Their later requests are other ones. */
  private readonly responded = new Set<NodeId>();
  private boots: Milliseconds[] = [];
  private out: GuardEffect[] = [];

  constructor(options: GuardOptions) {
    this.options = options;
  }

  step(event: GuardEvent, out: GuardEffect[]): void {
    this.out = out;
    switch (event.type) {
      case 'observed':
        this.observe(event.observation, event.now);
        break;
      case 'recovered':
        if (this.guest?.because.scope === 'service' && this.guest.because.source === event.source)
          this.guest = null;
        break;
      case 'mended':
        this.mend(event.now);
        break;
      case 'peer': {
        const { node, plight, now } = event;
        const was = this.isIll(node, now);
        this.peers.set(node, { plight, at: now });
        if (was && !this.isIll(node, now)) this.wellSince.set(node, now);
        return;
      }
      case 'tick':
        this.takeFacts(event.facts, event.now);
        this.tick(event.now);
    }
    if (this.plight === this.said) return;
    this.said = this.plight;
    this.out.push({ type: 'say', plight: this.said });
  }

  /**
   * Something is wrong with the guest, and the others may still be better: it must not be copied to them. While one of them answers that
   * could not take over, an operator may choose that one.
   */
  mustNotSpread(now: Milliseconds): boolean {
    const { guest, facts } = this;
    if (guest === null) return false;
    if (guest.postponed !== true) return true;
    const fresh = now < guest.since + this.options.forgetMs;
    return guest.because.source === 'replies' && fresh && facts.live.some((node) => !this.isIll(node, now));
  }

  /** Something was noticed of the guest, and nothing has been decided yet. */
  get isUndecided(): boolean {
    return this.guest !== null && this.guest.postponed !== true;
  }

  get isDegraded(): boolean {
    return this.worse !== null;
  }

  /** What this member has said of itself is worse than what is the matter here. */
  isWorse(node: NodeId, now: Milliseconds): boolean {
    return plights.indexOf(this.plightOf(node, now)) > plights.indexOf(this.plight);
  }

  /** What a member has said of itself lately. */
  private plightOf(node: NodeId, now: Milliseconds): Plight {
    const said = this.peers.get(node);
    return said === undefined || said.at < now - saidTimes * this.options.graceMs ? 'none' : said.plight;
  }

  private get plight(): Plight {
    if (this.guest !== null) return this.guest.because.scope === 'guest' ? 'panicked' : 'hung';
    if (this.unsafe !== null) return 'unsafe';
    return this.worse === null ? 'none' : 'worse';
  }

  private takeFacts(facts: GuardFacts, now: Milliseconds): void {
    this.facts = facts;
    for (const node of this.fitSince.keys()) if (!facts.fit.includes(node)) this.fitSince.delete(node);
    for (const node of facts.fit) if (!this.fitSince.has(node)) this.fitSince.set(node, now);
    const { owing = [] } = facts;
    if (this.guest === null) this.responded.clear();
    else for (const node of facts.fit) if (!owing.includes(node)) this.responded.add(node);
    for (const node of owing) if (!this.responded.has(node)) this.owedAt.set(node, now);
  }

  private mend(now: Milliseconds): void {
    this.corrected = [];
    this.unsafe = null;
    this.forgetWorse();
    const [source, detail] = ['operator', 'the host was repaired'];
    const because = { source, scope: 'host', severity: 'corrected', detail } as const;
    this.decide('mend', { because, since: now, decideAt: now }, 'it is eligible again', now);
  }

  private observe(because: Observation, now: Milliseconds): void {
    const { scope, severity } = because;
    if (scope !== 'host') return this.observeGuest(because, now);
    if (because.advisory === true) return this.advise(because, now);
    const fresh = this.tally.add(because, now);
    // Duplicates are inferred, which is not enough to ignore a fatal error.
    if (fresh === 0 && severity !== 'fatal') return;
    if (severity === 'corrected') return this.observeCorrected(because, fresh, now);
    const trouble = { because, since: now, decideAt: now };
    if (severity === 'fatal') {
      const decideAt = this.facts.serves ? now : now + this.options.graceMs;
      this.unsafe ??= { ...trouble, decideAt };
    } else this.becomeWorse(trouble, now);
    this.tick(now);
  }

  /** Rate-limited: a noisy device must not displace the VM's own events from the journal. */
  private advise(because: Observation, now: Milliseconds): void {
    if (now - this.advisedAt < this.options.forgetMs) return;
    this.advisedAt = now;
    this.decide(
      'note',
      { because, since: now, decideAt: now },
      'it shows no new fault in a device that the VM uses',
      now,
    );
  }

  private observeCorrected(because: Observation, fresh: number, now: Milliseconds): void {
    const { correctedMax, correctedWindowMs } = this.options;
    this.corrected = [
      ...this.corrected.filter(({ at }) => at > now - correctedWindowMs),
      { at: now, count: fresh },
    ];
    const count = this.corrected.reduce((sum, one) => sum + one.count, 0);
    if (count < correctedMax)
      return this.decide('note', { because, since: now, decideAt: now }, 'it was corrected', now);
    this.corrected = [];
    const detail = `${count} corrected errors in a row, the last: ${because.detail}`;
    this.becomeWorse({ because: { ...because, detail }, since: now, decideAt: now }, now);
    this.tick(now);
  }

  /** `told`: somebody knows of it already. */
  private becomeWorse(trouble: Trouble, now: Milliseconds, told = false): void {
    const before = this.worse;
    const until = now + this.options.forgetMs;
    this.worse = before === null ? { ...trouble, until, leaveAt: now } : { ...before, until };
    if (before !== null) return;
    this.out.push({ type: 'doubt', doubtful: true });
    if (told) return;
    if (!this.facts.serves) this.decide('note', trouble, 'other hosts are preferred as primary', now);
    else if (this.better(now).length === 0)
      this.decide(
        'note',
        trouble,
        'no healthy host can become primary yet; the transfer follows when one can',
        now,
      );
  }

  private observeGuest(because: Observation, now: Milliseconds): void {
    if (!this.facts.whole) return;
    const trouble = { because, since: now, decideAt: now + this.options.graceMs };
    if (because.scope === 'guest' && because.severity !== 'fatal')
      return this.decide('note', trouble, 'the guest keeps running', now);
    const { guest } = this;
    const isOld = guest?.postponed === true && now >= guest.since + retryTimes * this.options.graceMs;
    // The hand-over has not come about, or leadership came back.
    if (isOld && because.severity === 'fatal' && this.facts.leads && this.well(now).length > 0)
      this.guest = null;
    // Whoever asks for an answer that is owed knows more than who only sees that there is none.
    const knowsMore = this.guest?.because.source === 'replies' && because.source !== 'replies';
    if (this.guest === null || because.scope === 'guest') this.guest = trouble;
    else if (knowsMore) this.guest = { ...trouble, since: this.guest.since };
  }

  private tick(now: Milliseconds): void {
    if (!this.facts.whole) this.guest = null;
    if (this.unsafe !== null && now >= this.unsafe.decideAt) this.decideUnsafe(this.unsafe, now);
    if (this.guest !== null && now >= this.guest.decideAt) this.decideGuest(this.guest, now);
    const { worse } = this;
    if (worse === null) return;
    if (now >= worse.until) return this.forgetWorse();
    const [to] = this.better(now);
    if (!this.facts.serves || to === undefined || now < worse.leaveAt) return;
    this.worse = { ...worse, leaveAt: now + retryTimes * this.options.graceMs };
    this.decide('leave', worse, 'a healthy host becomes primary', now, to);
  }

  private forgetWorse(): void {
    if (this.worse !== null) this.out.push({ type: 'doubt', doubtful: false });
    this.worse = null;
  }

  /** Members that could take over, and whose hosts have had no trouble. */
  private better(now: Milliseconds): NodeId[] {
    const isGood = (plight: Plight): boolean =>
      plight === 'none' || (plight === 'hung' && this.guest?.because.scope === 'service');
    return this.facts.fit.filter((node) => isGood(this.plightOf(node, now)));
  }

  private isIll(node: NodeId, now: Milliseconds): boolean {
    const { scope, severity } = this.guest?.because ?? {};
    // A response leaves only when passive backups hold the state that gave it, so theirs would be as wrong.
    if (
      scope === 'service' &&
      severity === 'fatal' &&
      this.facts.leads &&
      this.facts.passive?.includes(node) === true
    )
      return true;
    return plights.indexOf(this.plightOf(node, now)) >= plights.indexOf('hung');
  }

  /** Members that could take over, and whose guests are not known to be ill. */
  private well(now: Milliseconds): NodeId[] {
    return this.facts.fit.filter((node) => !this.isIll(node, now));
  }

  /** Its guest would have been found ill by now, if it were. */
  private hasProved(node: NodeId, now: Milliseconds): boolean {
    const { provenMs, graceMs } = this.options;
    const [fit, well] = [this.fitSince.get(node) ?? now, this.wellSince.get(node) ?? -Infinity];
    // After a long request one guest responds first. The others get as long as for any request.
    const hasWaited =
      this.guest?.because.source === 'replies'
        ? now - Math.max(well, this.owedAt.get(node) ?? well) >= provenMs
        : now - well >= graceMs;
    return now - fit >= provenMs && hasWaited;
  }

  private decideUnsafe(trouble: Trouble, now: Milliseconds): void {
    this.unsafe = null;
    const { whole, fit } = this.facts;
    const stays = (node: NodeId): boolean => {
      const plight = this.plightOf(node, now);
      return plight === 'none' || plight === 'worse' || (plight === 'unsafe' && node < this.options.self);
    };
    if (!whole) this.decide('note', trouble, 'there is no guest here', now);
    else if (fit.some(stays)) this.freeze(trouble, 'another member has the same guest', now);
    else
      this.decide('note', trouble, 'no other member has a consistent guest, so this one keeps running', now);
    this.becomeWorse(trouble, now, true);
  }

  private decideGuest(trouble: Trouble, now: Milliseconds): void {
    const { holders, leads } = this.facts;
    const { scope, severity, source } = trouble.because;
    // A guest that is out of sync may not understand its requests, and is resynced anyway.
    if (source === 'replies' && !this.facts.inSync) return;
    // A request without a response is a hang only if another guest has responded.
    const well = this.well(now).filter((node) => source !== 'replies' || !this.facts.owing?.includes(node));
    if (scope === 'guest') {
      this.guest = null;
      // What QEMU says of a kernel is certain. Others may be wrong.
      if (well.length === 0 && source !== 'QEMU')
        return this.decide(
          'note',
          trouble,
          'no other member has a healthy guest, so this one keeps running',
          now,
        );
      const reason = well.length > 0 ? 'the others keep running' : 'nothing can use it any more';
      return this.freeze(trouble, reason, now);
    }
    const [next] = well;
    if (next !== undefined && leads && severity === 'fatal') {
      // All may answer so: nothing is given up before another one was asked.
      this.postpone(trouble, now);
      return this.decide('leave', trouble, 'another guest is asked as well', now, next);
    }
    if (next !== undefined) {
      if (!well.some((node) => this.hasProved(node, now))) return;
      this.guest = null;
      return this.decide('heal', trouble, 'the others answer', now);
    }
    // Whoever leads decides for all.
    if (!leads) return;
    // A service may owe no answer: only who asks one that does can tell.
    if (source === 'replies')
      return this.waitLonger(trouble, 'no guest answers, and perhaps none has to', now);
    if (!holders.every((node) => this.isIll(node, now)))
      return this.waitLonger(trouble, 'an unreachable member may have a better guest', now);
    const { restarts, restartWindowMs } = this.options;
    this.boots = this.boots.filter((at) => at > now - restartWindowMs);
    if (this.boots.length >= restarts)
      return this.waitLonger(trouble, `no guest responds correctly; restarts allowed: ${restarts}`, now);
    this.boots.push(now);
    this.guest = null;
    this.decide('boot', trouble, 'no guest responds correctly', now);
  }

  private freeze(trouble: Trouble, reason: string, now: Milliseconds): void {
    this.facts = { ...this.facts, serves: false, whole: false };
    this.decide('freeze', trouble, reason, now);
  }

  private waitLonger(trouble: Trouble, reason: string, now: Milliseconds): void {
    this.postpone(trouble, now);
    this.decide('note', trouble, reason, now);
  }

  private postpone(trouble: Trouble, now: Milliseconds): void {
    this.guest = { ...trouble, decideAt: now + this.options.forgetMs, postponed: true };
  }

  private decide(
    decision: Decision,
    { because, since }: Trouble,
    reason: string,
    now: Milliseconds,
    to?: NodeId,
  ): void {
    const whom = to === undefined ? {} : { to };
    this.out.push({ type: 'decided', decision, because, reason, afterMs: now - since, ...whom });
  }
}
