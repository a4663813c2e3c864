/**
 * Whether each voter could commit a new view promptly. A view starts with an entry behind all others, so a member
 * whose log lags has to store all that it lacks first.
 *
 * A member's lag is the age of the oldest entry that it has not stored, counted from when the primary or a majority had.
 * Having caught up does not end it: the member must store a later entry in time.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Op } from '../wire/viewstamp.js';

/** Beyond this the samples are thinned. */
const samplesMax = 256;

export interface Voter {
  readonly node: NodeId;
  readonly storedOp: Op;
  /** As in its report. */
  readonly fsyncMs: Milliseconds;
}

interface Sample {
  readonly op: Op;
  readonly at: Milliseconds;
}

/** For one view of the primary. */
export class VoteLags {
  private readonly limitMs: Milliseconds;
  private readonly startOp: Op;
  private samples: Sample[];
  /** For each lagging voter, its lag and the newest entry when it was last seen late. */
  private readonly late = new Map<NodeId, { readonly lagMs: Milliseconds; readonly op: Op }>();

  /** `startOp`: the view's first entry. */
  constructor(limitMs: Milliseconds, startOp: Op, now: Milliseconds) {
    this.limitMs = limitMs;
    this.startOp = startOp;
    this.samples = [{ op: startOp, at: now }];
  }

  /**
   * `storedOp`: the newest entry that the primary or a majority has stored. Returns the voters that do not count, with
   * their lag. A lag of 0 means that the voter has yet to store the view's first entry, and is not late.
   */
  update(now: Milliseconds, storedOp: Op, voters: readonly Voter[]): Map<NodeId, Milliseconds> {
    this.record(now, storedOp);
    // Storage that is slow for most members delays every commit, and singles out nobody.
    const fsyncsMs = voters.map(({ fsyncMs }) => fsyncMs).sort((a, b) => a - b);
    const limitMs = this.limitMs + bounds.fsyncsPerEntry * (fsyncsMs[Math.floor(voters.length / 2)] ?? 0);
    const lags = new Map<NodeId, Milliseconds>();
    for (const { node, storedOp: op } of voters) {
      const lagMs = now - (this.samples.find((sample) => sample.op > op)?.at ?? now);
      const last = this.late.get(node);
      if (lagMs >= (last === undefined ? limitMs : limitMs / 2)) this.late.set(node, { lagMs, op: storedOp });
      else if (last !== undefined && op > last.op) this.late.delete(node);
      if (this.late.has(node) || op < this.startOp) lags.set(node, this.late.get(node)?.lagMs ?? 0);
    }
    return lags;
  }

  /** Old samples grow sparse and are never all dropped, since a member may return with any part of the log. */
  private record(at: Milliseconds, op: Op): void {
    if (op <= this.samples.at(-1)!.op) return;
    if (this.samples.length >= samplesMax) this.samples = thinned(this.samples, at);
    this.samples.push({ op, at });
  }
}

/** Keeps the first sample of each run whose ages differ by less than a fifth. It stands for the run's later entries too. */
function thinned(samples: readonly Sample[], now: Milliseconds): Sample[] {
  const kept: Sample[] = [];
  for (const sample of samples) {
    const last = kept.at(-1);
    if (last === undefined || sample.at - last.at > (now - last.at) / 5) kept.push(sample);
    else kept[kept.length - 1] = { op: sample.op, at: last.at };
  }
  return kept;
}
