/**
 * The rules (see the table in core.ts) for a guest that has panicked, and for a service that responds wrongly
 * or not at all.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Observation } from '../guard/types.js';
import { hasNoState, isEligible, successorFor } from './compare.js';
import { type Fault, impairmentOf, impairments } from './faults.js';
import type { HealthOptions, Incident, Member, Step } from './types.js';

/** A failed handover is retried after this many grace periods (`graceMs`). */
export const retryGraces = 20;

interface Suspicion extends Incident {
  readonly decideAt: Milliseconds;
  /**
   * The suspected fault of the local guest has been examined, and a final decision was put off until
   * `decideAt`.
   */
  readonly postponed?: boolean;
}

/**
 * What is known about the service in another member's guest. That guest counts as healthy only when enough
 * time has passed since each of these times for the same fault to have shown there.
 */
interface Evidence {
  eligibleSince: Milliseconds | null;
  /** When the member was last seen with a suspected service or a panicked guest. */
  unhealthyAt: Milliseconds;
  /** When the member was last seen with an unanswered request, unless it has `responded`. */
  pendingAt: Milliseconds;
  /**
   * At some moment since the local guest became suspected, the member had answered all requests. So any
   * request that it has open now is not the one that hangs here.
   */
  responded: boolean;
}

function hasGuestFault({ faults }: Member): boolean {
  return faults.includes('SERVICE_SUSPECTED') || faults.includes('GUEST_PANICKED');
}

export class GuestRules {
  private readonly options: HealthOptions;
  private suspicion: Suspicion | null = null;
  private readonly evidence = new Map<NodeId, Evidence>();
  /** When a fault outside the local guest last kept that guest from serving. */
  private impairedAt: Milliseconds = -Infinity;
  private boots: Milliseconds[] = [];

  constructor(options: HealthOptions) {
    this.options = options;
  }

  get fault(): Fault | null {
    if (this.suspicion === null) return null;
    return this.suspicion.because.scope === 'guest' ? 'GUEST_PANICKED' : 'SERVICE_SUSPECTED';
  }

  get isUndecided(): boolean {
    return this.suspicion !== null && this.suspicion.postponed !== true;
  }

  /**
   * Whether the suspected local guest must not overwrite other guests by a resync. They may be in a better
   * state, even a stale one, which an operator could choose.
   */
  mustNotSpread({ now, others }: Step): boolean {
    const { suspicion } = this;
    if (suspicion === null || this.isUndecided) return this.isUndecided;
    if (suspicion.because.source !== 'replies' || now >= suspicion.since + this.options.forgetMs)
      return false;
    return others.some((member) => member.phase === 'running' && !hasGuestFault(member));
  }

  observe(step: Step, because: Observation): void {
    const { now, own, decide } = step;
    if (own.phase !== 'running') return;
    const next = { because, since: now, decideAt: now + this.options.graceMs };
    if (because.scope === 'guest' && because.severity !== 'fatal')
      return decide('note', next, 'the guest keeps running');
    const old = this.suspicion;
    const isOld = old?.postponed === true && now >= old.since + retryGraces * this.options.graceMs;
    // If this member still serves, the handover has failed or leadership has come back, so try again.
    const retries = isOld && because.severity === 'fatal' && own.serves && this.healthy(step).length > 0;
    if (old === null || retries || because.scope === 'guest') this.suspicion = next;
    // A probe's evidence replaces that of unanswered client requests (`replies`): a probe must get a
    // response, whereas a client's request may rightly have none.
    else if (old.because.source === 'replies' && because.source !== 'replies')
      this.suspicion = { ...next, since: old.since };
  }

  recovered(source: string): void {
    const because = this.suspicion?.because;
    if (because?.scope === 'service' && because.source === source) this.suspicion = null;
  }

  tick(step: Step): void {
    const { now, own, others } = step;
    for (const member of others) this.updateEvidence(now, member);
    const outside = own.faults.filter((fault) => fault !== 'GUEST_UNRESPONSIVE');
    if (impairmentOf({ faults: outside }) > impairments.none) this.impairedAt = now;
    if (own.phase !== 'running') this.suspicion = null;
    const { suspicion } = this;
    if (suspicion === null || now < suspicion.decideAt) return;
    if (suspicion.because.scope === 'guest') this.decidePanic(step, suspicion);
    else this.decideService(step, suspicion);
  }

  private updateEvidence(now: Milliseconds, member: Member): void {
    const fresh: Evidence = {
      eligibleSince: null,
      unhealthyAt: -Infinity,
      pendingAt: -Infinity,
      responded: false,
    };
    const known = this.evidence.get(member.node) ?? fresh;
    this.evidence.set(member.node, known);
    const eligible = isEligible(member);
    known.eligibleSince = eligible ? (known.eligibleSince ?? now) : null;
    known.responded = this.suspicion !== null && (known.responded || (eligible && !member.owesResponse));
    if (hasGuestFault(member)) known.unhealthyAt = now;
    if (member.owesResponse && !known.responded) known.pendingAt = now;
  }

  /**
   * Whether the member's guest has the same fault as the local one. A primary's wrong response is released
   * only once its passive backups hold the state that produced it, so they share that fault.
   */
  private sharesFault(member: Member, { leads }: Step): boolean {
    const { scope, severity } = this.suspicion?.because ?? {};
    return hasGuestFault(member) || (scope === 'service' && severity === 'fatal' && leads && member.passive);
  }

  private healthy(step: Step): Member[] {
    return step.others.filter((member) => isEligible(member) && !this.sharesFault(member, step));
  }

  /**
   * Whether the member has been healthy for so long that the same fault in its guest would be known by now.
   */
  private isProven({ node }: Member, now: Milliseconds, source: string): boolean {
    const { provenMs, graceMs } = this.options;
    const { eligibleSince, unhealthyAt, pendingAt } = this.evidence.get(node)!;
    // A slow request completes in one guest first. The others then get as much time as for any request.
    const provenAt =
      source === 'replies' ? Math.max(unhealthyAt, pendingAt) + provenMs : unhealthyAt + graceMs;
    return now >= Math.max(provenAt, (eligibleSince ?? now) + provenMs);
  }

  /**
   * Decides about a guest panic. QEMU's report of a panic is certain, but an external monitor may be wrong.
   */
  private decidePanic(step: Step, suspicion: Suspicion): void {
    const { decide } = step;
    if (this.healthy(step).length > 0) decide('freeze', suspicion, 'the others keep running');
    else if (suspicion.because.source === 'QEMU') decide('freeze', suspicion, 'nothing can use it any more');
    else decide('note', suspicion, 'no other member has a healthy guest, so this one keeps running');
    this.suspicion = null;
  }

  private decideService(step: Step, suspicion: Suspicion): void {
    const { now, own, leads, decide, emit } = step;
    const { severity, source } = suspicion.because;
    // A guest that is out of sync may be unable to answer the requests it gets, and is resynced anyway.
    if (source === 'replies' && !own.inSync) return;
    // An unanswered request shows a hang only if another guest has answered it.
    const healthy = this.healthy(step).filter(
      ({ owesResponse, passive }) => source !== 'replies' || !(owesResponse || passive),
    );
    if (leads && severity === 'fatal' && healthy.length > 0) {
      const to = successorFor('SERVICE_SUSPECTED', own, healthy);
      if (to === null) return this.postpone(suspicion, now + this.options.graceMs);
      this.postpone(suspicion, now + this.options.forgetMs);
      decide('leave', suspicion, 'another guest is asked as well');
      emit({ type: 'hand-over', to, cause: 'SERVICE_SUSPECTED' });
    } else if (healthy.some((member) => this.isProven(member, now, source))) {
      this.suspicion = null;
      decide('heal', suspicion, 'the others answer');
    } else if (healthy.length === 0 && leads && own.inSync) this.decideReboot(step, suspicion);
  }

  private decideReboot(step: Step, suspicion: Suspicion): void {
    const { now, others, decide } = step;
    const { restarts, restartWindowMs, forgetMs, provenMs } = this.options;
    const wait = (reason: string): void => {
      this.postpone(suspicion, now + forgetMs);
      decide('note', suspicion, reason);
    };
    if (suspicion.because.source === 'replies') return wait('no guest answers, and perhaps none has to');
    if (now < this.impairedAt + provenMs) return this.postpone(suspicion, now + provenMs);
    if (
      others.some((member) => member.mayHaveGuest && !hasNoState(member) && !this.sharesFault(member, step))
    )
      return wait('an unreachable member may have a better guest');
    this.boots = this.boots.filter((at) => at > now - restartWindowMs);
    if (this.boots.length >= restarts)
      return wait(`no guest responds correctly; restarts allowed: ${restarts}`);
    this.boots.push(now);
    this.suspicion = null;
    decide('boot', suspicion, 'no guest responds correctly');
  }

  private postpone(suspicion: Suspicion, decideAt: Milliseconds): void {
    this.suspicion = { ...suspicion, decideAt, postponed: true };
  }
}
