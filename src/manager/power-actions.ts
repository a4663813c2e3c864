/**
 * Carries out the log's power actions, and turns each outcome into a finding.
 *
 * A refused reset is reported as `spared`: it does not count, and the host is checked and reset again. Members of every release apply that
 * finding alike, so they agree during an upgrade. A BMC that keeps refusing must not block fencing, so refusals in a row are limited.
 */
import type { Activity, Finding, Token } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { isOver, type PowerOrder, switchPower } from './power.js';
import type { PowerControl } from './providers.js';

export interface PowerAction {
  readonly host: string;
  readonly token: Token;
  readonly control: PowerControl;
  readonly order: PowerOrder;
  /** Checks the host again. `spares`: its power must be left alone. */
  readonly look: () => Promise<{
    readonly activity: Activity;
    readonly detail: string;
    readonly spares: boolean;
  }>;
}

export class PowerActions {
  private readonly refusals = new Map<string, number>();

  onHealthy(host: string): void {
    this.refusals.delete(host);
  }

  /** null: `signal` has fired. */
  async carryOut(
    { host, token, control, order, look }: PowerAction,
    signal: AbortSignal,
  ): Promise<Finding | null> {
    const over = await isOver(control, order, signal);
    if (signal.aborted) return null;
    let seen = over ? null : await look();
    const isStillWanted = async (): Promise<boolean> => {
      seen = await look();
      return !seen.spares;
    };
    const spared = (activity: Activity, detail: string): Finding => ({
      type: 'spared',
      host,
      token,
      activity,
      detail,
    });
    if (seen?.spares === true) return spared(seen.activity, seen.detail);
    const result = await switchPower(control, { ...order, isStillWanted }, signal);
    if (signal.aborted) return null;
    if (!result.done && seen?.spares) return spared(seen.activity, seen.detail);
    if (order.kind === 'reset' && !result.done && result.says !== 'off') {
      const refusals = (this.refusals.get(host) ?? 0) + 1;
      this.refusals.set(host, refusals);
      if (refusals < bounds.resetRefusalsMax)
        return spared('unknown', `its BMC did not accept the reset: ${result.detail}`);
    }
    this.refusals.delete(host);
    const detail = seen === null ? result.detail : `${result.detail} (asked again, ${seen.detail})`;
    return { type: 'power', host, token, ...result, detail };
  }
}
