/** A token bucket that may be overdrawn: work is paid for after it is done, and the next waits until the debt is gone. */
import { monotonicMs } from './time.js';

export interface Rate {
  readonly perSecond: number;
  /** What an idle user may spend at once. */
  readonly burst: number;
  /** Debt beyond this wait is forgiven. */
  readonly waitMaxMs: number;
}

export class Budget {
  private readonly rate: Rate;
  private balance: number;
  private refilledAt = monotonicMs();

  constructor(rate: Rate) {
    this.rate = rate;
    this.balance = rate.burst;
  }

  /** 0: there is no debt. */
  get waitMs(): number {
    this.refill();
    return this.balance >= 0 ? 0 : Math.ceil((-this.balance * 1000) / this.rate.perSecond);
  }

  spend(amount: number): void {
    const { perSecond, waitMaxMs } = this.rate;
    this.refill();
    this.balance = Math.max(this.balance - amount, (-perSecond * waitMaxMs) / 1000);
  }

  private refill(): void {
    const { perSecond, burst } = this.rate;
    const now = monotonicMs();
    this.balance = Math.min(this.balance + (Math.max(now - this.refilledAt, 0) * perSecond) / 1000, burst);
    this.refilledAt = now;
  }
}
