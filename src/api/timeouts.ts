/**
 * The `timeouts` section of the configuration: the bounds that an operator may change for slow hosts.
 * Leases and elections, on which safety rests, are in `timing`.
 */
import { defaultBounds, overrideBounds } from '../lib/bounds.js';
import type { Duration, Durations } from '../lib/bounds.js';
import { integer, invalid, object, optional } from './schema.js';
import type { Check } from './schema.js';

interface Setting {
  readonly bound: Duration;
  readonly min: number;
  readonly max: number;
  /** Bounds that must outlast this one. They grow in proportion to it, and never shrink. */
  readonly extends?: readonly Duration[];
}

const second = 1000;
const minute = 60 * second;

export const timeoutSettings = {
  tickMs: { bound: 'tickMs', min: 1, max: 100 },
  reportMs: {
    bound: 'guestReportMs',
    min: 100,
    max: 2 * second,
    extends: ['mailSilenceMs', 'replicaSilentMs', 'lanSilentMs', 'guardGraceMs'],
  },
  handshakeMs: { bound: 'bootstrapHandshakeMs', min: second, max: minute },
  qemuStartMs: { bound: 'qmpGreetingMs', min: second, max: 10 * minute, extends: ['transferOfferWaitMs'] },
  qmpRequestMs: { bound: 'qmpRequestMs', min: second, max: 10 * minute },
  firstBootMs: { bound: 'firstBootWaitMs', min: second, max: 10 * minute, extends: ['rebootWaitMs'] },
  initialSyncMs: { bound: 'fillWaitMs', min: second, max: 60 * minute },
  backupLagMs: {
    bound: 'comparedLateMs',
    min: 100,
    max: 5 * second,
    extends: ['releaseAloneMs', 'releaseYieldMs', 'guestMuteMs', 'streamLateMs'],
  },
  checkpointPauseMs: {
    bound: 'transferPauseMaxMs',
    min: second,
    max: minute,
    extends: ['transferFailingMs', 'adminVerifyMs'],
  },
  syncStallMs: {
    bound: 'transferProgressWaitMs',
    min: 5 * second,
    max: 10 * minute,
    extends: ['transferOfferWaitMs', 'transferConfirmWaitMs', 'adminSyncMs', 'adminVerifyMs'],
  },
  handoverMs: {
    bound: 'handoverSyncMs',
    min: second,
    max: 10 * minute,
    extends: ['handoverOutcomeMs', 'adminTransferMs'],
  },
  daemonStartMs: {
    bound: 'daemonStartMs',
    min: second,
    max: 60 * minute,
    extends: ['hostScriptMs', 'launchLockWaitMs', 'hostStartMs'],
  },
  daemonStopMs: {
    bound: 'shutdownWaitMs',
    min: 6 * second,
    max: 10 * minute,
    extends: ['guestStopMs', 'hostStopMs'],
  },
  servingMs: { bound: 'primaryWaitMs', min: second, max: 60 * minute },
  adminRequestMs: {
    bound: 'adminRequestMs',
    min: 100,
    max: minute,
    extends: ['adminSlowMs', 'adminIdleMs', 'missedHostMs'],
  },
  statusPollMs: { bound: 'pollMs', min: 10, max: second },
} as const satisfies Record<string, Setting>;

export type TimeoutName = keyof typeof timeoutSettings;
export type TimeoutsConfig = Readonly<Partial<Record<TimeoutName, number>>>;

interface WithTimeouts {
  readonly timeouts?: TimeoutsConfig | undefined;
}

export const timeoutNames = Object.keys(timeoutSettings) as readonly TimeoutName[];

export const timeoutsFields: Check<TimeoutsConfig> = object(
  Object.fromEntries(
    timeoutNames.map((name) => [name, optional(integer({ ...timeoutSettings[name], unit: 'ms' }))]),
  ),
);

/** The configured value, or the default. */
export function timeoutOf({ timeouts }: WithTimeouts, name: TimeoutName): number {
  return timeouts?.[name] ?? defaultBounds[timeoutSettings[name].bound];
}

/** Errors: CONFIG_INVALID. */
export function checkTimeouts(
  config: WithTimeouts,
  timing: { readonly stallMs: number; readonly electionTimeoutMinMs: number },
): void {
  const tickMs = timeoutOf(config, 'tickMs');
  const measuredInTicks = {
    'timing.stallMs': timing.stallMs,
    'timing.electionTimeoutMinMs': timing.electionTimeoutMinMs,
    'timeouts.reportMs': timeoutOf(config, 'reportMs'),
    'timeouts.backupLagMs': timeoutOf(config, 'backupLagMs'),
  };
  for (const [path, ms] of Object.entries(measuredInTicks)) {
    if (2 * tickMs > ms) invalid('timeouts.tickMs', `must not exceed half of ${path}`, tickMs);
  }
  const pauseMs = timeoutOf(config, 'checkpointPauseMs');
  if (pauseMs > timeoutOf(config, 'syncStallMs'))
    invalid('timeouts.checkpointPauseMs', 'must not exceed timeouts.syncStallMs', pauseMs);
}

/** Puts a cluster's timeouts in force for the whole process. One that serves several clusters uses `timeoutOf`. */
export function useTimeouts({ timeouts = {} }: WithTimeouts): void {
  const overrides: Partial<Durations> = {};
  for (const name of timeoutNames) {
    const value = timeouts[name];
    if (value === undefined) continue;
    const setting: Setting = timeoutSettings[name];
    overrides[setting.bound] = value;
    for (const longer of setting.extends ?? []) {
      const scaled = Math.ceil((defaultBounds[longer] * value) / defaultBounds[setting.bound]);
      overrides[longer] = Math.max(scaled, overrides[longer] ?? defaultBounds[longer]);
    }
  }
  overrideBounds(overrides);
}
