/** What the drivers of all sessions on one replica share. */
import type { NodeId } from '../consensus/types.js';
import { messageOf } from '../lib/errors.js';
import type { GuestRunner } from '../ports/guest.js';
import type { TransferMessage } from '../wire/transfer-messages.js';
import type { GuestQueue } from './guest-queue.js';
import type { PassiveGuest } from './passive-guest.js';
import type { PauseTurns } from './pause-turns.js';
import type { StateTransferPorts } from './types.js';

export interface SessionContext extends StateTransferPorts {
  readonly turns: PauseTurns;
  readonly passive: PassiveGuest;
  send(to: NodeId, message: TransferMessage): void;
  /** The replica stops: no core takes events any more. */
  stopped(): boolean;
}

/** Does something with the guest in its turn, and tells the outcome unless that is null. */
export function withGuest<Outcome>(
  queue: GuestQueue,
  work: (guest: GuestRunner) => Promise<Outcome | null>,
  tell: (outcome: Outcome | { readonly type: 'failed'; readonly why: string }) => void,
): void {
  queue.enqueue(async (guest) => {
    try {
      const outcome = await work(guest);
      if (outcome !== null) tell(outcome);
    } catch (error) {
      tell({ type: 'failed', why: messageOf(error) });
    }
  });
}
