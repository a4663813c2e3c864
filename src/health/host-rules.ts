/** The rows of core.ts for errors of the host, and for a LAN that does not reach it. */
import type { Milliseconds } from '../consensus/types.js';
import { ErrorTally } from '../guard/error-tally.js';
import type { Observation } from '../guard/types.js';
import { bounds } from '../lib/bounds.js';
import { isEligible, isRechecked, successorFor } from './compare.js';
import type { Fault } from './faults.js';
import { isIll, retryGraces } from './guest-rules.js';
import type { HealthOptions, Incident, Member, Step } from './types.js';

/** Replicas write the same log, so they find their disks slow within this many grace periods of each other. */
const slowDiskGraces = 4;
/** Between attempts to leave a silent LAN. */
const lanGraces = 2;

export class HostRules {
  private readonly options: HealthOptions;
  private readonly tally = new ErrorTally();
  private corrected: { readonly at: Milliseconds; readonly count: number }[] = [];
  private advisedAt: Milliseconds = -Infinity;
  private leftLanAt: Milliseconds = -Infinity;
  private failing: (Incident & { readonly decideAt: Milliseconds }) | null = null;
  private degraded: (Incident & { until: Milliseconds; leaveAt: Milliseconds }) | null = null;
  /** Until then the host is degraded by more than a slow log disk. */
  private faultyUntil: Milliseconds = -Infinity;

  constructor(options: HealthOptions) {
    this.options = options;
  }

  get fault(): Fault | null {
    return this.failing !== null ? 'HOST_FAILING' : this.degraded && 'HOST_DEGRADED';
  }

  observe(step: Step, because: Observation): void {
    const { now, own } = step;
    const incident = { because, since: now };
    if (because.advisory === true) return this.advise(step, incident);
    const fresh = this.tally.add(because, now);
    // Duplicates are inferred, which is not enough to ignore a fatal error.
    if (because.severity === 'fatal')
      this.failing ??= { ...incident, decideAt: own.serves ? now : now + this.options.graceMs };
    else if (fresh === 0) return;
    else if (because.severity === 'corrected') this.count(step, incident, fresh);
    else this.degradeAndNote(step, incident);
  }

  repair({ now, decide }: Step): void {
    this.corrected = [];
    this.failing = this.degraded = null;
    this.faultyUntil = -Infinity;
    const detail = 'the host was repaired';
    const because = { source: 'operator', scope: 'host', severity: 'corrected', detail } as const;
    decide('mend', { because, since: now }, 'it is eligible again');
  }

  tick(step: Step): void {
    const { failing } = this;
    if (failing !== null && step.now >= failing.decideAt) return this.decideFailing(step, failing);
    this.ignoreSharedSlowness(step);
    if (step.now >= (this.degraded?.until ?? Infinity)) this.degraded = null;
    if (!step.own.serves) return;
    if (step.own.faults.includes('LAN_SILENT')) this.leaveSilentLan(step);
    else this.leaveDegradedHost(step);
  }

  /** Slow storage on several hosts does not single this one out, so it is forgotten soon after it ends. */
  private ignoreSharedSlowness({ now, others }: Step): void {
    const { degraded } = this;
    if (degraded === null || !others.some(({ faults }) => faults.includes('HOST_DEGRADED'))) return;
    const soon = now + 3 * slowDiskGraces * this.options.graceMs;
    degraded.until = Math.max(this.faultyUntil, Math.min(degraded.until, soon));
  }

  private leaveSilentLan({ now, own, others, receivingInstead, emit }: Step): void {
    const among = receivingInstead.flatMap((node) => others.filter((member) => member.node === node));
    const to = successorFor('LAN_SILENT', own, among);
    if (to === null || now < this.leftLanAt + lanGraces * this.options.graceMs) return;
    this.leftLanAt = now;
    emit({ type: 'hand-over', to, cause: 'LAN_SILENT' });
  }

  private leaveDegradedHost({ now, own, others, faultAt, emit, decide }: Step): void {
    const { degraded } = this;
    if (degraded === null || now < degraded.leaveAt) return;
    // A member whose storage is about as slow would find the same fault under the primary's load.
    const slowMs = now < this.faultyUntil ? Infinity : Math.max(this.options.logSlowMs, own.fsyncMs);
    const among = others.filter(
      (member) => isRechecked(member, faultAt) && bounds.fsyncsPerEntry * member.fsyncMs < slowMs,
    );
    const to = successorFor('HOST_DEGRADED', own, among);
    if (to === null) return;
    degraded.leaveAt = now + retryGraces * this.options.graceMs;
    decide('leave', degraded, 'a healthy host becomes primary');
    emit({ type: 'hand-over', to, cause: 'HOST_DEGRADED' });
  }

  /** Rate-limited: a noisy device must not displace the VM's own events from the journal. */
  private advise({ now, decide }: Step, incident: Incident): void {
    if (now - this.advisedAt < this.options.forgetMs) return;
    this.advisedAt = now;
    decide('note', incident, 'it shows no new fault in a device that the VM uses');
  }

  private count(step: Step, { because, since }: Incident, fresh: number): void {
    const { correctedMax, correctedWindowMs } = this.options;
    this.corrected = this.corrected.filter(({ at }) => at > since - correctedWindowMs);
    this.corrected.push({ at: since, count: fresh });
    const count = this.corrected.reduce((sum, one) => sum + one.count, 0);
    if (count < correctedMax) return step.decide('note', { because, since }, 'it was corrected');
    this.corrected = [];
    const detail = `${count} corrected errors in a row, the last: ${because.detail}`;
    this.degradeAndNote(step, { because: { ...because, detail }, since });
  }

  private degrade(now: Milliseconds, incident: Incident): void {
    const { forgetMs, graceMs } = this.options;
    const isSlow = incident.because.source === 'log disk';
    if (!isSlow) this.faultyUntil = now + forgetMs;
    const waitMs = isSlow ? slowDiskGraces * graceMs : 0;
    this.degraded = { ...(this.degraded ?? { ...incident, leaveAt: now + waitMs }), until: now + forgetMs };
  }

  private degradeAndNote({ now, own, others, decide }: Step, incident: Incident): void {
    const isKnown = this.degraded !== null;
    this.degrade(now, incident);
    if (isKnown) return;
    if (!own.serves) decide('note', incident, 'other hosts are preferred as primary');
    else if (successorFor('HOST_DEGRADED', own, others) === null)
      decide('note', incident, 'no healthy host can become primary yet; the transfer follows when one can');
  }

  /** Of members that fail together, the one with the lowest id keeps its guest. */
  private decideFailing({ now, own, others, decide }: Step, incident: Incident): void {
    const keepsGuest = (member: Member): boolean =>
      isEligible(member) &&
      !isIll(member) &&
      (!member.faults.includes('HOST_FAILING') || member.node < own.node);
    if (own.phase !== 'running') decide('note', incident, 'there is no guest here');
    else if (others.some(keepsGuest)) decide('freeze', incident, 'another member has the same guest');
    else decide('note', incident, 'no other member has a consistent guest, so this one keeps running');
    this.failing = null;
    this.degrade(now, incident);
  }
}
