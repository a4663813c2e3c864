/**
 * The rules (see the table in core.ts) for a guest that is stopped by a fault of its QEMU or its disks. Such
 * a guest is kept until another member has served.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasNoState, leastImpaired } from './compare.js';
import { type Fault, impairmentOf, impairments, stallOf, type StoppingFault } from './faults.js';
import type { HealthOptions, Member, Step } from './types.js';

interface Stall {
  readonly cause: StoppingFault;
  readonly since: Milliseconds;
  successor: { readonly node: NodeId; readonly since: Milliseconds } | null;
  paused: boolean;
}

function servesInstead(member: Member, own: Member): boolean {
  const limit = Math.min(impairmentOf(own), impairments.cutOff);
  return member.serves && impairmentOf(member) < limit && !member.faults.includes('DISK_FAILED');
}

/**
 * Whether a stalled passive guest must be discarded to free the log. A guest that cannot be activated
 * consumes no input, so this member would soon stop acknowledging entries, which could block the primary.
 */
function holdsUpLog({ own, inputFillsLog }: Step): boolean {
  return inputFillsLog && own.faults.includes('CHECKPOINT_STALLED') && !own.inSync;
}

/** Since when `node` has served without a break; null: nobody serves. */
function successorSince(
  known: Stall['successor'],
  node: NodeId | null,
  now: Milliseconds,
): Stall['successor'] {
  if (node === null) return null;
  return node === known?.node ? known : { node, since: now };
}

/** No wait ends these faults once another member serves: only a new QEMU process does. */
const lastingFaults: readonly Fault[] = ['ADOPTION_BLOCKED', 'TPM_LOST'];

export class StallRules {
  private readonly options: HealthOptions;
  private stall: Stall | null = null;
  /** Who serves in place of a guest with a lasting fault. A single report of that may be out of date. */
  private successor: Stall['successor'] = null;

  constructor(options: HealthOptions) {
    this.options = options;
  }

  tick(step: Step): void {
    const { now, own, others, disksElsewhere, emit } = step;
    const by = others.find((member) => servesInstead(member, own))?.node ?? null;
    if (own.phase === 'booting' && own.faults.includes('IMAGE_VOLUME_FAILED') && disksElsewhere)
      return emit({ type: 'discard', cause: 'IMAGE_VOLUME_FAILED', by: null });
    if (by !== null && holdsUpLog(step)) return emit({ type: 'discard', cause: 'CHECKPOINT_STALLED', by });
    const lasting = lastingFaults.find((fault) => own.faults.includes(fault));
    const isLasting = lasting !== undefined && own.phase !== 'absent' && own.phase !== 'quarantined';
    this.successor = successorSince(this.successor, isLasting ? by : null, now);
    if (isLasting && this.hasServed(this.successor, now))
      return emit({ type: 'discard', cause: lasting, by });
    const cause = stallOf(own);
    // A frozen guest is kept for the operator.
    if (cause === undefined || own.phase === 'quarantined') this.stall = null;
    else if (cause !== this.stall?.cause) this.stall = { cause, since: now, successor: null, paused: false };
    if (this.stall !== null) this.decide(step, this.stall, by);
  }

  private decide({ now, own, others, leads, emit }: Step, stall: Stall, by: NodeId | null): void {
    const { discardAfterMs } = this.options;
    const { cause } = stall;
    const paused = leads && leastImpaired([own, ...others].filter(({ inSync }) => inSync)).includes(own);
    if (paused && !stall.paused) emit({ type: 'pause', cause });
    stall.paused = paused;

    stall.successor = successorSince(stall.successor, by, now);
    const isReplaced = this.hasServed(stall.successor, now);
    if (now < stall.since + discardAfterMs[cause] || !(isReplaced || hasNoState(own))) return;
    this.stall = null;
    emit({ type: 'discard', cause, by });
  }

  private hasServed(successor: Stall['successor'], now: Milliseconds): boolean {
    return successor !== null && now >= successor.since + this.options.servedMs;
  }
}
