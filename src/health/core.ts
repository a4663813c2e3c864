/**
 * Member health, as a function from events to effects. Detectors report faults (faults.ts). This core compares the
 * members (compare.ts), and decides who may lead and what becomes of the guest here.
 *
 *   fault                      another member is better off                   none is
 *   -------------------------  ---------------------------------------------  -------------------------------------
 *   a volume or the LAN link   that member leads                              nothing changes
 *   QEMU hangs, a disk fails   that member leads; once it has served, the     the VM pauses until the fault ends
 *                              guest here is discarded
 *   a checkpoint is overdue    the same                                       the same
 *   one cannot be loaded       the guest is discarded if that lasts           the guest is kept
 *   a checkpoint is stalled    out of sync, it is discarded before its input  the guest is kept
 *                              fills the log
 *   corrected host error       noted; a series of them degrades the host      noted
 *   degraded host, silent LAN  handover                                       noted; handover when one is
 *   output is contradicted     handover                                       nothing changes
 *   fatal host error           the guest is frozen                            noted, and the guest runs on
 *   guest panic                the guest is frozen                            the same; the VM then reboots
 *   service does not respond   the guest is resynced                          reboot, if the operator allows it and
 *   service responds wrongly   handover, so that its guest is asked too       no fault of the host explains it
 *
 * One cause often strikes all members. So each announces its fault, and gives the others time to announce theirs. Only a
 * primary with a fatal host error acts at once; the others wait for it. A member is better off only if it has repeated its
 * probes since the primary found its fault.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import { hasNoState, isEligible, objectionTo, successorFor, whoMayLead } from './compare.js';
import { impairmentOf, impairments } from './faults.js';
import type { Fault } from './faults.js';
import { GuestRules } from './guest-rules.js';
import { HostRules } from './host-rules.js';
import { StallRules } from './stall-rules.js';
import type { Cluster, HealthEffect, HealthEvent, HealthOptions, Member, Step } from './types.js';

/** A peer's announcement holds for so many grace periods. */
const announcementGraces = 4;

export class HealthCore {
  private readonly options: HealthOptions;
  private readonly host: HostRules;
  private readonly guest: GuestRules;
  private readonly stalls: StallRules;
  private cluster: Cluster | null = null;
  private mayLead = new Map<NodeId, boolean | null>();
  private ownFaults: readonly Fault[] = [];
  private newestFaultAt = 0;
  private announced: Fault | null = null;
  private readonly announcements = new Map<NodeId, { fault: Fault | null; until: Milliseconds }>();

  constructor(options: HealthOptions) {
    this.options = options;
    this.host = new HostRules(options);
    this.guest = new GuestRules(options);
    this.stalls = new StallRules(options);
  }

  get isDegraded(): boolean {
    return this.host.fault !== null;
  }

  /** When this member found its newest fault that could move leadership; 0: it has none. No value is used twice. */
  get faultAt(): number {
    return this.ownFaults.length > 0 ? this.newestFaultAt : 0;
  }

  /** The guest here is suspected, and nothing has been decided yet. */
  get isUndecided(): boolean {
    return this.guest.isUndecided;
  }

  /** The guest here must not be the source of a resync that can wait. */
  mustNotSpread(now: Milliseconds): boolean {
    return this.guest.fault !== null && this.guest.mustNotSpread(this.begin(now, []));
  }

  /** Why neither an operator nor leader placement may move leadership to this member; null: they may. */
  objection(now: Milliseconds, node: NodeId): string | null {
    const { own, others } = this.begin(now, []);
    const member = others.find((one) => one.node === node);
    return member === undefined ? null : objectionTo(member, own);
  }

  step(now: Milliseconds, event: HealthEvent, out: HealthEffect[]): void {
    switch (event.type) {
      case 'surveyed':
        return this.survey(now, event.cluster, out);
      case 'announced': {
        const until = now + announcementGraces * this.options.graceMs;
        return void this.announcements.set(event.node, { fault: event.fault, until });
      }
      case 'contradicted':
        return yieldTo(event.by, this.begin(now, out));
      case 'observed': {
        const rules = event.observation.scope === 'host' ? this.host : this.guest;
        rules.observe(this.begin(now, out), event.observation);
        if (rules === this.host) this.host.tick(this.begin(now, out));
        break;
      }
      case 'recovered':
        this.guest.recovered(event.source);
        break;
      case 'mended':
        this.host.repair(this.begin(now, out));
        break;
      case 'tick':
        for (const rules of [this.host, this.guest, this.stalls]) rules.tick(this.begin(now, out));
    }
    const fault = this.guest.fault ?? this.host.fault;
    if (fault !== this.announced) out.push({ type: 'announce', fault });
    this.announced = fault;
  }

  private survey(now: Milliseconds, cluster: Cluster, out: HealthEffect[]): void {
    const before = this.mayLead;
    this.cluster = cluster;
    this.noteFaults(now, cluster.own);
    this.mayLead = whoMayLead(cluster, this.faultAt);
    for (const [node, may] of this.mayLead)
      if (may !== before.get(node)) out.push({ type: 'may-lead', node, may });
  }

  private noteFaults(now: Milliseconds, own: Member): void {
    const faults = own.faults.filter((fault) => impairmentOf({ faults: [fault] }) > impairments.none);
    if (this.host.fault === 'HOST_DEGRADED') faults.push('HOST_DEGRADED');
    if (faults.some((fault) => !this.ownFaults.includes(fault)))
      this.newestFaultAt = Math.max(Math.ceil(now), this.newestFaultAt + 1);
    this.ownFaults = faults;
  }

  private begin(now: Milliseconds, out: HealthEffect[]): Step {
    const { cluster } = this;
    assert(cluster !== null, 'the first event is a survey');
    this.noteFaults(now, cluster.own);
    const own = withFault(withFault(cluster.own, this.host.fault), this.guest.fault);
    const others = cluster.others.map((member) => {
      const { fault = null, until = now } = this.announcements.get(member.node) ?? {};
      return withFault(member, now <= until ? fault : null);
    });
    const emit = (effect: HealthEffect): void => {
      assertLastGuestKept(effect, cluster);
      if (effect.type === 'decided' && effect.decision === 'freeze')
        this.cluster = { ...cluster, own: { ...cluster.own, phase: 'quarantined', serves: false } };
      out.push(effect);
    };
    const decide: Step['decide'] = (decision, { because, since }, reason) =>
      emit({ type: 'decided', decision, because, reason, afterMs: now - since });
    return { ...cluster, own, others, now, faultAt: this.faultAt, emit, decide };
  }
}

function withFault(member: Member, fault: Fault | null): Member {
  return fault === null ? member : { ...member, faults: [...member.faults, fault] };
}

function yieldTo(nodes: readonly NodeId[], { own, others, emit }: Step): void {
  const among = others.filter(({ node }) => nodes.includes(node));
  const to = successorFor('PRIMARY_DIVERGED', own, among);
  if (to !== null) emit({ type: 'hand-over', to, cause: 'PRIMARY_DIVERGED' });
}

/** A guest that has panicked, or whose service has failed as all others have, is no good guest. */
export function assertLastGuestKept(effect: HealthEffect, { own, others }: Cluster): void {
  if (effect.type === 'discard')
    assert(
      hasNoState(own) || others.some(({ serves }) => serves),
      'a guest is kept until another has served',
    );
  if (effect.type !== 'decided' || (effect.decision !== 'freeze' && effect.decision !== 'heal')) return;
  const { scope, source } = effect.because;
  assert((scope === 'guest' && source === 'QEMU') || others.some(isEligible), 'the last good guest is kept');
}
