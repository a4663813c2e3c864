/**
 * Keeps the disk generations (src/guest/generations.ts) in step with the checkpoint stream. Every few seconds
 * an epoch (one streamed checkpoint) is an anchor. The primary starts a generation at the anchor, and sends
 * the list of its generations to the passive backups.
 */
import type { NodeId } from '../../consensus/types.js';
import { hasMember } from '../../guest/in-sync.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { StreamEvent } from '../../ports/stream.js';
import { type Anchor, decodeAnchor, encodeAnchor } from '../../wire/anchor-mail.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';
import type { Peers } from '../members/peers.js';
import type { EnginePorts } from '../types.js';

export interface StreamDisksPorts extends Pick<EnginePorts, 'log'> {
  readonly plane: Pick<DataPlane, 'sendMail'>;
  readonly keeper: Pick<GuestKeeper, 'summary' | 'runs' | 'has'>;
  readonly queue: Pick<GuestQueue, 'generations' | 'durable' | 'stream' | 'collected'>;
  readonly peers: Pick<Peers, 'connected'>;
  /** Returns a random id for a new branch of generations. */
  branchId(): number;
  stopped(): boolean;
}

type Reached = Extract<StreamEvent, { type: 'epoch-anchor' }>;

export class StreamDisks {
  private readonly ports: StreamDisksPorts;
  private collections = 0;
  /**
   * The last streamed checkpoint that starts a disk generation (`reached`), and the primary's last message
   * that numbers such a generation (`named`). Either may arrive first.
   */
  private reached: (Reached & { readonly syncOp: number }) | null = null;
  private named: Anchor | null = null;

  constructor(ports: StreamDisksPorts) {
    this.ports = ports;
  }

  /** Must also be called while the replica stops, because the disk generations are stored then. */
  onEvent(
    event: Exclude<StreamEvent, { type: 'epoch-continued' | 'epoch-devices-changed' | 'epoch-covers' }>,
  ): void {
    const { queue, log } = this.ports;
    switch (event.type) {
      case 'epoch-settled':
        return queue.stream.answered(event);
      case 'epoch-feed-ended':
        return log('info', 'a backup has left the checkpoint stream', { peer: event.peer, why: event.why });
      case 'epoch-wrote':
        return queue.generations?.written(event.extents);
      case 'epoch-anchor':
        return this.onAnchor(event);
    }
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    this.named = decodeAnchor(bytes);
    if (this.named === null) return this.ports.log('warn', 'malformed control message', { from });
    this.follow();
  }

  private onAnchor(anchor: Reached): void {
    const { keeper, queue, plane, peers } = this.ports;
    const { generations } = queue;
    if (generations === null || !keeper.runs || this.ports.stopped()) return;
    queue.durable?.reportedUntil(anchor.at);
    if (keeper.has('passive')) {
      generations.mark();
      this.reached = { ...anchor, syncOp: keeper.summary.syncOp };
      return this.follow();
    }
    // Start no disk generation at this checkpoint after a collection of the dirty log, which may have
    // reported later writes.
    const disturbed = queue.collected !== this.collections;
    this.collections = queue.collected;
    if (disturbed || !generations.extend(() => this.ports.branchId())) return;
    const message = encodeAnchor({ ...anchor, lineage: generations.lineage });
    for (const peer of peers.connected) if (hasMember(anchor.fed, peer)) plane.sendMail(peer, message);
  }

  private follow(): void {
    const { keeper, queue } = this.ports;
    const { reached, named } = this;
    if (named === null || reached?.branch !== named.branch || reached.epoch !== named.epoch) return;
    if (keeper.has('passive') && keeper.summary.syncOp === reached.syncOp)
      queue.generations?.assignGeneration(named.lineage);
    this.reached = null;
  }
}
