/**
 * One-way delays of the links between simulated hosts.
 *
 * The simulated fabric tells a sender that keeps asking of its completions only when the channel is empty, which a delayed
 * one never is. So once in `delaysPerFlush` delays, a channel delivers what it holds early.
 */
import type { NodeId } from '../../src/consensus/types.js';
import type { NativeSimulation } from './native-simulation.js';

const delaysPerFlush = 4;

interface Link {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly delayMs: number;
  /** Of each operation under way, the oldest first. */
  readonly postedAtMs: number[];
  flushAtMs: number;
}

export class LinkDelays {
  private readonly sim: NativeSimulation;
  private readonly members: number;
  private readonly links = new Map<number, Link>();
  private readonly inFlight: Uint32Array;

  constructor(sim: NativeSimulation, members: number) {
    this.sim = sim;
    this.members = members;
    this.inFlight = new Uint32Array(members * members);
  }

  set(from: NodeId, to: NodeId, delayMs: number): void {
    const at = from * this.members + to;
    this.links.set(at, { from, to, delayMs, flushAtMs: 0, postedAtMs: this.links.get(at)?.postedAtMs ?? [] });
  }

  of(from: NodeId, to: NodeId): number {
    return this.links.get(from * this.members + to)?.delayMs ?? 0;
  }

  /** One step of every channel, for the operations that have been under way for long enough. */
  deliver(nowMs: number, chance: number, tearChance: number): void {
    for (const [at, { from, to, delayMs, postedAtMs, flushAtMs }] of this.links) {
      const pending = this.sim.pending(from, to);
      // The connection has ended, and these are a new one's.
      if (pending < postedAtMs.length) postedAtMs.length = 0;
      while (postedAtMs.length < pending) postedAtMs.push(nowMs);
      const first = postedAtMs.findIndex((ms) => ms + delayMs > nowMs);
      this.inFlight[at] = first < 0 || nowMs >= flushAtMs ? 0 : pending - first;
    }
    this.sim.deliver(chance, tearChance, this.inFlight);
    for (const link of this.links.values()) {
      const { from, to, delayMs, postedAtMs } = link;
      postedAtMs.splice(0, postedAtMs.length - this.sim.pending(from, to));
      // The two directions differ, so that they seldom flush together.
      if (postedAtMs.length === 0) link.flushAtMs = nowMs + (delaysPerFlush + Number(from < to)) * delayMs;
    }
  }
}
