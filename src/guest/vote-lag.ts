/**
 * Decides whether each voter could commit a new view promptly. A view starts with an entry at the end of the
 * log, so a member whose log lags must first store everything that it lacks.
 *
 * A member's lag is the age of the oldest entry that it has not stored, counted from when the primary or a
 * majority had stored that entry. Merely catching up does not clear the lag: the member must also store a
 * later entry in time.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Op } from '../wire/viewstamp.js';

/** The samples of when each op was stored are thinned out when there are this many. */
const samplesMax = 256;

export interface Voter {
  readonly node: NodeId;
  readonly storedOp: Op;
  /** How long an fsync takes on the voter, according to its report. */
  readonly fsyncMs: Milliseconds;
}

interface Sample {
  readonly op: Op;
  readonly at: Milliseconds;
}

/** Tracks the voters' lag during one view of the primary. */
export class VoteLags {
  private readonly limitMs: Milliseconds;
  private readonly startOp: Op;
  private samples: Sample[];
  /** For each lagging voter: its lag, and the op of the newest stored entry when it was last found late. */
  private readonly late = new Map<NodeId, { readonly lagMs: Milliseconds; readonly op: Op }>();

  /** `startOp`: the op of the view's first entry. */
  constructor(limitMs: Milliseconds, startOp: Op, now: Milliseconds) {
    this.limitMs = limitMs;
    this.startOp = startOp;
    this.samples = [{ op: startOp, at: now }];
  }

  /**
   * `storedOp`: the newest entry that the primary or a majority has stored. Returns the voters that could not
   * commit a new view promptly, with their lag. A lag of 0 means that the voter is not late, but has yet to
   * store the view's first entry.
   */
  update(now: Milliseconds, storedOp: Op, voters: readonly Voter[]): Map<NodeId, Milliseconds> {
    this.record(now, storedOp);
    // The limit grows with the median fsync time: storage that is slow on most members delays every commit,
    // and is not the fault of any one voter.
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

  /**
   * Adds a sample. Old samples are thinned out but never all dropped, because a member may return with a log
   * that ends anywhere.
   */
  private record(at: Milliseconds, op: Op): void {
    if (op <= this.samples.at(-1)!.op) return;
    if (this.samples.length >= samplesMax) this.samples = thinned(this.samples, at);
    this.samples.push({ op, at });
  }
}

/**
 * Merges each run of samples whose ages differ by at most a fifth into one sample, which has the run's first
 * time and its last op.
 */
function thinned(samples: readonly Sample[], now: Milliseconds): Sample[] {
  const kept: Sample[] = [];
  for (const sample of samples) {
    const last = kept.at(-1);
    if (last === undefined || sample.at - last.at > (now - last.at) / 5) kept.push(sample);
    else kept[kept.length - 1] = { op: sample.op, at: last.at };
  }
  return kept;
}
