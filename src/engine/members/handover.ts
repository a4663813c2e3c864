/** Tracks one requested leadership transfer, and returns its outcome to the caller. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { View } from '../../wire/viewstamp.js';

export interface TransferOutcome {
  readonly ok: boolean;
  readonly to: NodeId | null;
  readonly reason: string;
  /**
   * `TRANSFER_REFUSED`: the transfer never began. `TRANSFER_ABANDONED`: it began, but the target does not
   * lead.
   */
  readonly code: 'TRANSFER_REFUSED' | 'TRANSFER_ABANDONED' | null;
}

type Result = Omit<TransferOutcome, 'code'>;

interface Waiter {
  readonly resolve: (outcome: TransferOutcome) => void;
  begun: boolean;
  /**
   * Set when the core has aborted the transfer. The target may still win, if it was already asked to
   * campaign.
   */
  aborted: { readonly result: Result; readonly at: Milliseconds } | null;
}

export class Handover {
  private readonly outcomeWaitMs: Milliseconds;
  private waiter: Waiter | null = null;

  /** `outcomeWaitMs`: how long to wait for a primary to be known after the core has aborted a transfer. */
  constructor(outcomeWaitMs: Milliseconds) {
    this.outcomeWaitMs = outcomeWaitMs;
  }

  get running(): boolean {
    return this.waiter !== null;
  }

  /**
   * `begin` submits the transfer to the core. A failure during that call counts as a refusal, not as an
   * abort.
   */
  ask(to: NodeId | null, begin: () => void): Promise<TransferOutcome> {
    if (this.waiter !== null) {
      const reason = 'a transfer is under way';
      return Promise.resolve({ ok: false, to, reason, code: 'TRANSFER_REFUSED' });
    }
    return new Promise((resolve) => {
      const waiter: Waiter = { resolve, begun: false, aborted: null };
      this.waiter = waiter;
      begin();
      waiter.begun = true;
    });
  }

  /** Takes the core's result for the transfer. */
  settle(result: Result, now: Milliseconds): void {
    const { waiter } = this;
    if (waiter === null) return;
    if (result.ok || !waiter.begun) this.end(result);
    else waiter.aborted = { result, at: now };
  }

  /** Decides the outcome of an aborted transfer by who leads now. `primary` is null if none is known. */
  tick(now: Milliseconds, view: View, primary: NodeId | null): void {
    const aborted = this.waiter?.aborted ?? null;
    if (aborted === null) return;
    const { result, at } = aborted;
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
