/**
 * The rules (see the table in core.ts) for errors of the host, and for a host that receives nothing from the
 * VM's LAN.
 */
import type { Milliseconds } from '../consensus/types.js';
import { ErrorTally } from '../guard/error-tally.js';
import type { Observation } from '../guard/types.js';
import { bounds } from '../lib/bounds.js';
import { isEligible, isRechecked, successorFor } from './compare.js';
import type { Fault } from './faults.js';
import { retryGraces } from './guest-rules.js';
import type { HealthOptions, Incident, Member, Step } from './types.js';

/**
 * All replicas write the same log, so if all their disks are slow, they find that within this many grace
 * periods of each other.
 */
const slowDiskGraces = 4;
/** The number of grace periods between attempts to hand over because of `LAN_SILENT`. */
const lanGraces = 2;

export class HostRules {
  private readonly options: HealthOptions;
  private readonly tally = new ErrorTally();
  private corrected: { readonly at: Milliseconds; readonly count: number }[] = [];
  private advisedAt: Milliseconds = -Infinity;
  private leftLanAt: Milliseconds = -Infinity;
  private failing: (Incident & { readonly decideAt: Milliseconds }) | null = null;
  private degraded: (Incident & { until: Milliseconds; leaveAt: Milliseconds }) | null = null;
  /** Until this time the host is degraded by an error other than a slow log disk. */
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
    const newErrors = this.tally.add(because, now);
    // `ErrorTally` only infers that an error is a duplicate, which is too uncertain to ignore a fatal one.
    if (because.severity === 'fatal')
      this.failing ??= { ...incident, decideAt: own.serves ? now : now + this.options.graceMs };
    else if (newErrors === 0) return;
    else if (because.severity === 'corrected') this.count(step, incident, newErrors);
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

  /**
   * If another host is degraded too, slow storage is not specific to this host. It is then forgotten soon
   * after it ends, and not only after `forgetMs`.
   */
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

  /**
   * Records an observation that shows no new fault in a device that the VM uses. This is rate-limited, so
   * that a noisy device does not displace the VM's own events from the journal.
   */
  private advise({ now, decide }: Step, incident: Incident): void {
    if (now - this.advisedAt < this.options.forgetMs) return;
    this.advisedAt = now;
    decide('note', incident, 'it shows no new fault in a device that the VM uses');
  }

  private count(step: Step, { because, since }: Incident, newErrors: number): void {
    const { correctedMax, correctedWindowMs } = this.options;
    this.corrected = this.corrected.filter(({ at }) => at > since - correctedWindowMs);
    this.corrected.push({ at: since, count: newErrors });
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

  /**
   * Decides about a fatal host error. If several members fail together, the one with the lowest id keeps its
   * guest. A backup that is loading a checkpoint is eligible again in a moment, so the decision waits for it
   * for up to one grace period.
   */
  private decideFailing({ now, own, others, decide }: Step, incident: Incident): void {
    const keepsGuest = (member: Member): boolean =>
      isEligible(member) && !hasWorseGuest(member, own) && (!mayBeFailing(member) || member.node < own.node);
    const isLoading = ({ phase }: Member): boolean => phase === 'applying';
    if (own.phase !== 'running') decide('note', incident, 'there is no guest here');
    else if (others.some(keepsGuest)) decide('freeze', incident, 'another member has the same guest');
    else if (others.some(isLoading) && now < incident.since + this.options.graceMs) return;
    else decide('note', incident, 'no other member has a consistent guest, so this one keeps running');
    this.failing = null;
    this.degrade(now, incident);
  }
}

/** A blocking request makes the service suspected in every guest, so a shared suspicion does not count. */
function hasWorseGuest({ faults }: Member, own: Member): boolean {
  if (faults.includes('GUEST_PANICKED')) return true;
  return faults.includes('SERVICE_SUSPECTED') && !own.faults.includes('SERVICE_SUSPECTED');
}

/** A member announces one fault. If that is its service, its report shows a failing host only as degraded. */
function mayBeFailing({ faults }: Member): boolean {
  if (faults.includes('HOST_FAILING')) return true;
  return faults.includes('SERVICE_SUSPECTED') && faults.includes('HOST_DEGRADED');
}
