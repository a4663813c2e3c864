/**
 * Replicates console input, which reaches the primary's guest without passing through the log.
 *
 * After each input, a passive backup gets an epoch that begins after it, and every other backup gets a
 * resync. Console output is held while any backup lacks the input that is in sync, or could get in sync
 * without another session. This applies in every output mode.
 */
import type { NodeId } from '../../consensus/types.js';
import type { Verdict } from '../../guest/verdict.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { SessionDriver } from '../sessions/driver.js';

export interface BarrierPorts {
  readonly transfer: Pick<SessionDriver, 'request'>;
  readonly plane: Pick<DataPlane, 'streamCover'>;
  /** Whether the peer receives the checkpoint stream. */
  isFed(peer: NodeId): boolean;
  /** The targets of resyncs whose checkpoint may have been captured already. */
  capturedFor(): readonly NodeId[];
  /**
   * Whether the peer is reserved for `falcon backup`, or its resyncs keep failing. Only a later session can
   * bring such a peer in sync.
   */
  isSpared(peer: NodeId): boolean;
  /** null: this replica is not the primary. */
  verdict(): Pick<Verdict<NodeId>, 'members'> | null;
}

interface Waiter {
  readonly number: number;
  readonly resolve: (mayShow: boolean) => void;
}

interface Progress {
  /** The number of the last console input that the backup has. */
  received: number;
  resyncing: boolean;
}

export class InputBarrier {
  private readonly self: NodeId;
  private readonly ports: BarrierPorts;
  private requested = 0;
  private waiters: Waiter[] = [];
  private readonly lacking = new Map<NodeId, Progress>();

  constructor(self: NodeId, ports: BarrierPorts) {
    this.self = self;
    this.ports = ports;
  }

  get lackInput(): NodeId[] {
    return [...this.lacking.keys()];
  }

  /**
   * Called after the local guest has received console input. Resolves to true once every in-sync backup has
   * that input, or to false if this replica loses leadership first.
   */
  request(): Promise<boolean> {
    const number = ++this.requested;
    for (const { node, standing } of this.ports.verdict()?.members ?? []) {
      if (node === this.self || standing === 'witness' || this.lacking.has(node)) continue;
      this.lacking.set(node, { received: number - 1, resyncing: false });
    }
    this.ports.plane.streamCover(number);
    return new Promise((resolve) => this.waiters.push({ number, resolve }));
  }

  /** Records that the backup holds a checkpoint that includes all console input up to the number `input`. */
  covered(peer: NodeId, input: number): void {
    const progress = this.lacking.get(peer);
    if (progress === undefined) return;
    this.markReceived(peer, progress, input);
    this.tick();
  }

  tick(): void {
    if (this.waiters.length === 0 && this.lacking.size === 0) return;
    const verdict = this.ports.verdict();
    if (verdict === null) {
      this.lacking.clear();
      return this.settle(Infinity, false);
    }
    const captured = this.ports.capturedFor();
    let received = Infinity;
    for (const { node, standing } of verdict.members) {
      const progress = this.lacking.get(node);
      if (progress === undefined) continue;
      // A passive backup that is out of sync can return to the in-sync set without a resync.
      const awaited = standing === 'in-sync' || (standing === 'out-of-sync' && !this.ports.isSpared(node));
      if (awaited && !progress.resyncing && !this.ports.isFed(node)) this.resync(node, progress);
      if (awaited || (standing === 'syncing' && captured.includes(node)))
        received = Math.min(received, progress.received);
    }
    this.settle(received, true);
  }

  private resync(peer: NodeId, progress: Progress): void {
    const { requested } = this;
    progress.resyncing = true;
    void this.ports.transfer.request(peer, 'console').then((record) => {
      progress.resyncing = false;
      if (record?.ok === true) this.markReceived(peer, progress, requested);
    });
  }

  private markReceived(peer: NodeId, progress: Progress, input: number): void {
    progress.received = Math.max(progress.received, input);
    if (progress.received === this.requested && this.lacking.get(peer) === progress)
      this.lacking.delete(peer);
  }

  private settle(until: number, mayShow: boolean): void {
    const due = this.waiters.filter(({ number }) => number <= until);
    this.waiters = this.waiters.slice(due.length);
    for (const { resolve } of due) resolve(mayShow);
  }
}
