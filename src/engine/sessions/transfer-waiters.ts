/** Those who have asked for a member to be made a copy, and wait for what becomes of it. */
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

  /** The record of the session that made it one, or was given up; null: this replica is the source no more. */
  wait(peer: NodeId): Promise<TransferRecord | null> {
    return new Promise((resolve) => {
      this.waiting.push({ peer, resolve });
      if (this.waiting.length > this.max) this.waiting.shift()?.resolve(null);
    });
  }

  tell(record: TransferRecord): void {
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
  // With output that waits for them there are many a second.
  if (ok)
    ports.log(
      reason === 'fill' || reason === 'diverged' ? 'info' : 'debug',
      'the peer is a whole copy',
      fields,
    );
  else ports.log(reason === 'turn' ? 'info' : 'warn', `SYNC_ABANDONED: ${why}`, fields);
}
