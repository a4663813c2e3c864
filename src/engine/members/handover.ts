/** A leadership transfer that an operator has asked for, and waits for. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { View } from '../../wire/viewstamp.js';

export interface TransferOutcome {
  readonly ok: boolean;
  readonly to: NodeId | null;
  readonly reason: string;
  /** Refused: nothing was begun. Abandoned: it was begun, and the target does not lead. */
  readonly code: 'TRANSFER_REFUSED' | 'TRANSFER_ABANDONED' | null;
}

type Result = Omit<TransferOutcome, 'code'>;

interface Waiter {
  readonly resolve: (outcome: TransferOutcome) => void;
  begun: boolean;
  /** The core waits for the target no longer. It may lead all the same: it had been told to. */
  givenUp: { readonly result: Result; readonly at: Milliseconds } | null;
}

export class Handover {
  private readonly outcomeWaitMs: Milliseconds;
  private waiter: Waiter | null = null;

  /** `outcomeWaitMs`: how long a transfer that was given up waits for somebody to lead. */
  constructor(outcomeWaitMs: Milliseconds) {
    this.outcomeWaitMs = outcomeWaitMs;
  }

  get running(): boolean {
    return this.waiter !== null;
  }

  /** `begin` asks the core; what it refuses at once was never begun. */
  ask(to: NodeId | null, begin: () => void): Promise<TransferOutcome> {
    if (this.waiter !== null) {
      const reason = 'a transfer is under way';
      return Promise.resolve({ ok: false, to, reason, code: 'TRANSFER_REFUSED' });
    }
    return new Promise((resolve) => {
      const waiter: Waiter = { resolve, begun: false, givenUp: null };
      this.waiter = waiter;
      begin();
      waiter.begun = true;
    });
  }

  /** What the core says of it. */
  settle(result: Result, now: Milliseconds): void {
    const { waiter } = this;
    if (waiter === null) return;
    if (result.ok || !waiter.begun) this.end(result);
    else waiter.givenUp = { result, at: now };
  }

  /** Who leads now; null: nobody that this replica knows of. */
  tick(now: Milliseconds, view: View, primary: NodeId | null): void {
    const givenUp = this.waiter?.givenUp ?? null;
    if (givenUp === null) return;
    const { result, at } = givenUp;
    if (primary !== null && primary === result.to)
      this.end({ ok: true, to: primary, reason: `replica ${primary} leads view ${view}` });
    else if (primary !== null || now >= at + this.outcomeWaitMs) this.end(result);
  }

  end({ ok, to, reason }: Result): void {
    const { waiter } = this;
    if (waiter === null) return;
    this.waiter = null;
    const failure = waiter.begun ? 'TRANSFER_ABANDONED' : 'TRANSFER_REFUSED';
    waiter.resolve({ ok, to, reason, code: ok ? null : failure });
  }
}
