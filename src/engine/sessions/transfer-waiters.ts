/** Tracks the callers that have requested a resync and wait for its outcome, and logs finished resyncs. */
import type { NodeId } from '../../consensus/types.js';
import { tenths } from '../../lib/units.js';
import type { TransferRecord } from '../../transfer/types.js';
import type { EnginePorts } from '../types.js';

interface Waiter {
  readonly peer: NodeId;
  readonly resolve: (record: TransferRecord | null) => void;
}

export class TransferWaiters {
  private readonly max: number;
  private waiting: Waiter[] = [];

  constructor(max: number) {
    this.max = max;
  }

  /**
   * Resolves to the record of the peer's next resync to succeed or be aborted. null: this replica is no
   * longer the source, or too many callers are waiting.
   */
  wait(peer: NodeId): Promise<TransferRecord | null> {
    return new Promise((resolve) => {
      this.waiting.push({ peer, resolve });
      if (this.waiting.length > this.max) this.waiting.shift()?.resolve(null);
    });
  }

  notify(record: TransferRecord): void {
    this.settle(({ peer }) => peer === record.peer, record);
  }

  dismiss(): void {
    this.settle(() => true, null);
  }

  private settle(whom: (waiter: Waiter) => boolean, record: TransferRecord | null): void {
    const settled = this.waiting.filter(whom);
    this.waiting = this.waiting.filter((waiter) => !settled.includes(waiter));
    for (const { resolve } of settled) resolve(record);
  }
}

export function logTransfer(ports: Pick<EnginePorts, 'log'>, record: TransferRecord): void {
  const { peer, reason, rounds, pages, equal, sent, op, ok, why } = record;
  const times = { ms: tenths(record.durationMs), pause: tenths(record.pauseMs) };
  const fields = { peer, reason, rounds, pages, equal, sent, op, ...times };
  // Routine resyncs are logged at debug level: when output waits for them, there are many each second.
  if (ok)
    ports.log(reason === 'fill' || reason === 'diverged' ? 'info' : 'debug', 'resync completed', fields);
  else ports.log(reason === 'turn' ? 'info' : 'warn', `SYNC_ABANDONED: ${why}`, fields);
}
