/**
 * Switches power with a reliable outcome. A host counts as off only when its BMC reports that state, whatever
 * it replied to the request. A reset that another primary may have requested is not repeated.
 */
import type { HostRecord, Power, Token } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { limited } from '../lib/time.js';
import { backOff, pause, UnconfirmedError } from './bmc-retry.js';
import type { PowerControl } from './providers.js';

export interface PowerOutcome {
  readonly done: boolean;
  readonly says: Power;
  readonly detail: string;
}

export interface PowerOrder {
  readonly kind: 'reset' | 'off';
  /** Another primary has ordered it, and may have begun. */
  readonly inherited: boolean;
  readonly timeoutMs: number;
  /** Asked before each retry: the host may have recovered meanwhile. */
  readonly isStillWanted?: () => Promise<boolean>;
}

/** Whether the primary before has come so far that nothing would be switched any more. */
export async function isOver(
  control: PowerControl,
  { kind, inherited, timeoutMs }: PowerOrder,
  signal: AbortSignal,
): Promise<boolean> {
  if (!inherited) return false;
  if (kind === 'reset') return true;
  const limit = limited(signal, timeoutMs);
  return (await control.status(limit).catch(() => 'unknown')) === 'off';
}

type MayRetry = (error: unknown, attempt: number) => Promise<boolean>;

/** Retries transient failures until the timeout. Never rejects: what went wrong is the outcome. */
export async function switchPower(
  control: PowerControl,
  { kind, inherited, timeoutMs, isStillWanted }: PowerOrder,
  signal: AbortSignal,
): Promise<PowerOutcome> {
  const limit = limited(signal, timeoutMs);
  if (inherited) await pause(Math.min(bounds.powerPatienceMs, timeoutMs / 2), signal);
  if (signal.aborted) return { done: false, says: 'unknown', detail: 'given up' };
  const mayRetry: MayRetry = async (error, attempt) =>
    (await backOff(error, attempt, limit)) && (await isStillWanted?.()) !== false && !limit.aborted;
  if (kind === 'off') return powerOff(control, mayRetry, limit);
  if (!inherited) return reset(control, mayRetry, limit);
  return { done: true, says: 'unknown', detail: 'the previous primary ordered it, and may have done it' };
}

async function reset(control: PowerControl, mayRetry: MayRetry, limit: AbortSignal): Promise<PowerOutcome> {
  let unconfirmed = 0;
  for (let attempt = 1; ; attempt++) {
    try {
      await control.reset(limit);
      return { done: true, says: 'on', detail: 'done' };
    } catch (error) {
      if (error instanceof UnconfirmedError) unconfirmed++;
      // A host that is off cannot be reset, and its VMs wait for it to be fenced.
      const says = await control.status(limit).catch((): Power => 'unknown');
      if (says !== 'off' && unconfirmed < bounds.resetsUnconfirmedMax && (await mayRetry(error, attempt)))
        continue;
      if (unconfirmed === 0) return { done: false, says, detail: messageOf(error) };
      // The host may be booting, and gets the time for that.
      return { done: true, says: 'unknown', detail: `sent, but not confirmed: ${messageOf(error)}` };
    }
  }
}

async function powerOff(
  control: PowerControl,
  mayRetry: MayRetry,
  limit: AbortSignal,
): Promise<PowerOutcome> {
  let says: Power = 'unknown';
  let sent = false;
  for (let attempt = 1; ; attempt++) {
    try {
      says = await control.status(limit);
      if (says === 'off') return { done: true, says, detail: sent ? 'done' : 'it was off already' };
      sent = true;
      await control.off(limit);
      break;
    } catch (error) {
      if (sent) says = await control.status(limit).catch(() => says);
      if (says === 'off') return { done: true, says, detail: 'done' };
      if (!(await mayRetry(error, attempt))) return { done: false, says, detail: messageOf(error) };
    }
  }
  do {
    says = await control.status(limit).catch(() => says);
    if (says === 'off') return { done: true, says, detail: 'done' };
  } while (await pause(bounds.powerPollMs, limit));
  return { done: false, says, detail: `its BMC reports ${says}` };
}

/** For people, and for the keys of lanes. */
export function tokenText({ view, op }: Token): string {
  return `${view}.${op}`;
}

export type ControlOf = (host: HostRecord) => PowerControl;
