/**
 * Tracks how long an fsync takes on each member. A member times its volume probes and reports the result.
 * Deadlines that cover fsyncs grow with that latency (../deadlines.ts), and shrink again a few probes after
 * the storage has recovered.
 */
import type { Event, Milliseconds, NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { VolumeProbes } from '../../ports/volumes.js';
import type { EnginePorts } from '../types.js';
import type { Peers } from './peers.js';

const samplesKept = 3;
/** Between two acknowledgements a passive backup fsyncs its journal and each disk. */
const fsyncsPerEpoch = 1 + bounds.guestDisksMax;

export interface StorageLatencyPorts extends Pick<EnginePorts, 'clock'> {
  readonly plane: Pick<DataPlane, 'streamAllow'>;
  readonly peers: Pick<Peers, 'report'>;
  isReachable(peer: NodeId): boolean;
  step(event: Event): void;
}

export class StorageLatency {
  /** The time that deadlines allow for one fsync: on this member, and on the slowest reachable member. */
  ownMs: Milliseconds = 0;
  slowestMs: Milliseconds = 0;
  private readonly ports: StorageLatencyPorts;
  private readonly log = new Array<Milliseconds>(samplesKept).fill(0);
  private readonly images = new Array<Milliseconds>(samplesKept).fill(0);
  private readonly ofPeers = new Map<NodeId, Milliseconds>();

  constructor(ports: StorageLatencyPorts) {
    this.ports = ports;
  }

  /** The latency that all recent probes reached or exceeded, on the slower of the log and image volumes. */
  get sustainedMs(): Milliseconds {
    return Math.max(Math.min(...this.log), Math.min(...this.images));
  }

  timed(volumes: VolumeProbes): VolumeProbes {
    return {
      log: () => this.time(volumes.log(), this.log),
      images: () => this.time(volumes.images(), this.images),
    };
  }

  tick(now: Milliseconds, members: readonly NodeId[]): void {
    let slowestMs = this.ownMs;
    for (const node of members) {
      const reported = this.ports.peers.report(node).fsyncMs;
      const fsyncMs = reported > 0 && this.ports.isReachable(node) ? allowed(reported) : 0;
      slowestMs = Math.max(slowestMs, fsyncMs);
      if (fsyncMs === (this.ofPeers.get(node) ?? 0)) continue;
      this.ofPeers.set(node, fsyncMs);
      this.ports.step({ type: 'peer-fsync', now, node, fsyncMs });
    }
    if (slowestMs !== this.slowestMs) this.ports.plane.streamAllow(fsyncsPerEpoch * slowestMs);
    this.slowestMs = slowestMs;
  }

  private async time<Result>(probe: Promise<Result>, samples: Milliseconds[]): Promise<Result> {
    const startedAt = this.ports.clock.now();
    const result = await probe;
    samples.shift();
    samples.push(this.ports.clock.now() - startedAt);
    this.ownMs = allowed(Math.max(...this.log, ...this.images));
    return result;
  }
}

function allowed(fsyncMs: Milliseconds): Milliseconds {
  return fsyncMs < bounds.fsyncAllowedMinMs ? 0 : Math.min(Math.round(fsyncMs), bounds.fsyncAllowedMaxMs);
}
