/** One-way delays of the links between simulated hosts. */
import type { NodeId } from '../../src/consensus/types.js';
import type { NativeSimulation } from './native-simulation.js';

interface Link {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly delayMs: number;
  /** Of each operation under way, the oldest first. */
  readonly postedAtMs: number[];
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
    this.links.set(at, { from, to, delayMs, postedAtMs: this.links.get(at)?.postedAtMs ?? [] });
  }

  /** One step of every channel, for the operations that have been under way for long enough. */
  deliver(nowMs: number, chance: number, tearChance: number): void {
    for (const [at, { from, to, delayMs, postedAtMs }] of this.links) {
      const pending = this.sim.pending(from, to);
      // The connection has ended, and these are a new one's.
      if (pending < postedAtMs.length) postedAtMs.length = 0;
      while (postedAtMs.length < pending) postedAtMs.push(nowMs);
      const first = postedAtMs.findIndex((ms) => ms + delayMs > nowMs);
      this.inFlight[at] = first < 0 ? 0 : pending - first;
    }
    this.sim.deliver(chance, tearChance, this.inFlight);
    for (const { from, to, postedAtMs } of this.links.values())
      postedAtMs.splice(0, postedAtMs.length - this.sim.pending(from, to));
  }
}
