/** The rows of core.ts for a guest that has panicked, and for a service that does not respond or responds wrongly. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Observation } from '../guard/types.js';
import { hasNoState, isEligible, successorFor } from './compare.js';
import { impairmentOf, impairments } from './faults.js';
import type { Fault } from './faults.js';
import type { HealthOptions, Incident, Member, Step } from './types.js';

/** A handover that has failed is tried again after so many grace periods. */
export const retryGraces = 20;

interface Suspicion extends Incident {
  readonly decideAt: Milliseconds;
  /** Nothing could be done when it was last examined. */
  readonly postponed?: boolean;
}

/** When a member was last seen in a state that proves nothing about its service. */
interface Evidence {
  eligibleSince: Milliseconds | null;
  illAt: Milliseconds;
  pendingAt: Milliseconds;
  /** It has owed nothing at some moment of the suspicion here, so its later requests are other ones. */
  responded: boolean;
}

export function isIll({ faults }: Member): boolean {
  return faults.includes('SERVICE_SUSPECTED') || faults.includes('GUEST_PANICKED');
}

export class GuestRules {
  private readonly options: HealthOptions;
  private suspicion: Suspicion | null = null;
  private readonly evidence = new Map<NodeId, Evidence>();
  /** When a fault outside the guest last kept it from serving. */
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

  /** Other guests may be better, even a stale one that an operator could choose. So this one must not replace them. */
  mustNotSpread({ now, others }: Step): boolean {
    const { suspicion } = this;
    if (suspicion === null || this.isUndecided) return this.isUndecided;
    if (suspicion.because.source !== 'replies' || now >= suspicion.since + this.options.forgetMs)
      return false;
    return others.some((member) => member.phase === 'running' && !isIll(member));
  }

  observe(step: Step, because: Observation): void {
    const { now, own, decide } = step;
    if (own.phase !== 'running') return;
    const next = { because, since: now, decideAt: now + this.options.graceMs };
    if (because.scope === 'guest' && because.severity !== 'fatal')
      return decide('note', next, 'the guest keeps running');
    const old = this.suspicion;
    const isOld = old?.postponed === true && now >= old.since + retryGraces * this.options.graceMs;
    // The handover has failed, or leadership has come back.
    const retries = isOld && because.severity === 'fatal' && own.serves && this.healthy(step).length > 0;
    if (old === null || retries || because.scope === 'guest') this.suspicion = next;
    // A probe is owed a response, which a client may not be.
    else if (old.because.source === 'replies' && because.source !== 'replies')
      this.suspicion = { ...next, since: old.since };
  }

  recovered(source: string): void {
    const because = this.suspicion?.because;
    if (because?.scope === 'service' && because.source === source) this.suspicion = null;
  }

  tick(step: Step): void {
    const { now, own, others } = step;
    for (const member of others) this.gather(now, member);
    const outside = own.faults.filter((fault) => fault !== 'GUEST_UNRESPONSIVE');
    if (impairmentOf({ faults: outside }) > impairments.none) this.impairedAt = now;
    if (own.phase !== 'running') this.suspicion = null;
    const { suspicion } = this;
    if (suspicion === null || now < suspicion.decideAt) return;
    if (suspicion.because.scope === 'guest') this.decidePanic(step, suspicion);
    else this.decideService(step, suspicion);
  }

  private gather(now: Milliseconds, member: Member): void {
    const fresh: Evidence = { eligibleSince: null, illAt: -Infinity, pendingAt: -Infinity, responded: false };
    const known = this.evidence.get(member.node) ?? fresh;
    this.evidence.set(member.node, known);
    const eligible = isEligible(member);
    known.eligibleSince = eligible ? (known.eligibleSince ?? now) : null;
    known.responded = this.suspicion !== null && (known.responded || (eligible && !member.owesResponse));
    if (isIll(member)) known.illAt = now;
    if (member.owesResponse && !known.responded) known.pendingAt = now;
  }

  /** A response leaves only when passive backups hold the state that gave it, so theirs would be as wrong. */
  private sharesFault(member: Member, { leads }: Step): boolean {
    const { scope, severity } = this.suspicion?.because ?? {};
    return isIll(member) || (scope === 'service' && severity === 'fatal' && leads && member.passive);
  }

  private healthy(step: Step): Member[] {
    return step.others.filter((member) => isEligible(member) && !this.sharesFault(member, step));
  }

  /** If its guest had the fault too, that would be known by now. */
  private isProven({ node }: Member, now: Milliseconds, source: string): boolean {
    const { provenMs, graceMs } = this.options;
    const { eligibleSince, illAt, pendingAt } = this.evidence.get(node)!;
    // After a long request one guest responds first. The others get as long as for any request.
    const provenAt = source === 'replies' ? Math.max(illAt, pendingAt) + provenMs : illAt + graceMs;
    return now >= Math.max(provenAt, (eligibleSince ?? now) + provenMs);
  }

  /** QEMU's report of a panic is certain. A monitor may be wrong. */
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
    // A guest that is out of sync may not understand its requests, and is resynced anyway.
    if (source === 'replies' && !own.inSync) return;
    // A request without a response is a hang only if another guest has responded.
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
