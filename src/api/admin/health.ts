/** The protection verdict in one word, as `falcon health`, `falcon status` and the metrics report it. */
import type { Verdict } from '../../guest/verdict.js';

export const healthStates = ['PROTECTED', 'DEGRADED', 'UNPROTECTED', 'DOWN', 'STOPPED', 'UNKNOWN'] as const;
export type HealthState = (typeof healthStates)[number];

export function healthStateOf(verdict: Verdict<unknown>): Exclude<HealthState, 'UNKNOWN'> {
  if (verdict.outage === 'stopped') return 'STOPPED';
  if (!verdict.serving) return 'DOWN';
  if (verdict.tolerated === 0) return 'UNPROTECTED';
  return verdict.tolerated < verdict.designed ? 'DEGRADED' : 'PROTECTED';
}
