/**
 * Member health, as a pure function from events to effects. Detectors report faults (faults.ts). This core
 * compares the members (compare.ts), and decides which of them may lead and what happens to the local guest.
 *
 *   Fault                      If another member is healthier           If none is
 *   -------------------------  ---------------------------------------  ----------------------------------
 *   a volume or the LAN link   that member leads                        nothing changes
 *   QEMU hangs, a disk fails,  that member leads; once it has served,   the VM pauses until the fault ends
 *   a checkpoint is overdue    the local guest is discarded
 *   a checkpoint cannot be     the guest is discarded if that lasts     the guest is kept
 *   loaded
 *   swtpm has exited, or an    that member leads; once it serves, the   the guest is kept
 *   adoption is blocked        local guest is discarded
 *   a checkpoint is stalled    an out-of-sync guest is discarded        the guest is kept
 *                              before its input exhausts the log
 *   corrected host error       noted; a series degrades the host        noted
 *   degraded host, silent LAN  handover                                 noted; handover once one is
 *   output is contradicted     handover                                 nothing changes
 *   fatal host error           the guest is frozen                      noted; the guest keeps running
 *   guest panic                the guest is frozen                      frozen, and the VM reboots
 *   service does not respond   the guest is resynced                    reboot, if the operator allows it
 *                                                                       and no host fault explains it
 *   service responds wrongly   handover, to test that member's guest    reboot, on the same conditions
 *
 * One cause often affects all members. So each member announces its fault, and gives the others time to
 * announce theirs before it acts. Only a primary with a fatal host error does not wait for announcements,
 * and the others wait for it. A member counts as healthier only if it has repeated its probes since the
 * primary found its fault.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import { hasNoState, isEligible, objectionTo, successorFor, whoMayLead } from './compare.js';
import { type Fault, impairmentOf, impairments } from './faults.js';
import { GuestRules } from './guest-rules.js';
import { HostRules } from './host-rules.js';
import { StallRules } from './stall-rules.js';
import type { Cluster, HealthEffect, HealthEvent, HealthOptions, Member, Step } from './types.js';

/** A peer's announcement of a fault expires after this many grace periods (`graceMs`). */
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

  /**
   * When this member found its newest fault that could move leadership; 0: it has no such fault. No value is
   * used twice, so the time also identifies the fault in the peers' `recheckedFor`.
   */
  get faultAt(): number {
    return this.ownFaults.length > 0 ? this.newestFaultAt : 0;
  }

  /** Whether the local guest is suspected of a fault, and nothing has been decided yet. */
  get isUndecided(): boolean {
    return this.guest.isUndecided;
  }

  /** Whether the local guest may be faulty, and so must not be the source of a resync that can wait. */
  mustNotSpread(now: Milliseconds): boolean {
    return this.guest.fault !== null && this.guest.mustNotSpread(this.stepContext(now, []));
  }

  /**
   * Returns why neither an operator nor leader placement may move leadership to `node`, or null if they may.
   */
  objection(now: Milliseconds, node: NodeId): string | null {
    const { own, others } = this.stepContext(now, []);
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
        return yieldTo(event.by, this.stepContext(now, out));
      case 'observed': {
        const rules = event.observation.scope === 'host' ? this.host : this.guest;
        rules.observe(this.stepContext(now, out), event.observation);
        if (rules === this.host) this.host.tick(this.stepContext(now, out));
        break;
      }
      case 'recovered':
        this.guest.recovered(event.source);
        break;
      case 'mended':
        this.host.repair(this.stepContext(now, out));
        break;
      case 'tick':
        for (const rules of [this.host, this.guest, this.stalls]) rules.tick(this.stepContext(now, out));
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

  private stepContext(now: Milliseconds, out: HealthEffect[]): Step {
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

/**
 * Asserts that an effect does not destroy the last good guest. A guest that has panicked does not count as
 * good, nor does one whose service has failed in all guests alike.
 */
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
