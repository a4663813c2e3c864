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

interface Lack {
  /** The number of the last input that the backup has. */
  passed: number;
  resyncing: boolean;
}

export class InputBarrier {
  private readonly self: NodeId;
  private readonly ports: BarrierPorts;
  private requested = 0;
  private waiters: Waiter[] = [];
  private readonly lacking = new Map<NodeId, Lack>();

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
      this.lacking.set(node, { passed: number - 1, resyncing: false });
    }
    this.ports.plane.streamCover(number);
    return new Promise((resolve) => this.waiters.push({ number, resolve }));
  }

  /** Records that the backup holds an epoch that includes all console input up to the number `input`. */
  covered(peer: NodeId, input: number): void {
    const lack = this.lacking.get(peer);
    if (lack === undefined) return;
    this.pass(peer, lack, input);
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
    let passed = Infinity;
    for (const { node, standing } of verdict.members) {
      const lack = this.lacking.get(node);
      if (lack === undefined) continue;
      // A passive backup that is out of sync can return to the in-sync set without a session.
      const awaited = standing === 'in-sync' || (standing === 'out-of-sync' && !this.ports.isSpared(node));
      if (awaited && !lack.resyncing && !this.ports.isFed(node)) this.resync(node, lack);
      if (awaited || (standing === 'syncing' && captured.includes(node)))
        passed = Math.min(passed, lack.passed);
    }
    this.settle(passed, true);
  }

  private resync(peer: NodeId, lack: Lack): void {
    const { requested } = this;
    lack.resyncing = true;
    void this.ports.transfer.request(peer, 'console').then((record) => {
      lack.resyncing = false;
      if (record?.ok === true) this.pass(peer, lack, requested);
    });
  }

  private pass(peer: NodeId, lack: Lack, input: number): void {
    lack.passed = Math.max(lack.passed, input);
    if (lack.passed === this.requested && this.lacking.get(peer) === lack) this.lacking.delete(peer);
  }

  private settle(until: number, mayShow: boolean): void {
    const due = this.waiters.filter(({ number }) => number <= until);
    this.waiters = this.waiters.slice(due.length);
    for (const { resolve } of due) resolve(mayShow);
  }
}
