/**
 * The `timeouts` section of the configuration: the bounds that an operator may change for slow hosts.
 * Leases and elections, on which safety rests, are in `timing`.
 */
import * as z from 'zod';

import {
  type Bounds,
  defaultBounds,
  type Duration,
  type Durations,
  overrideBounds,
} from '../../lib/bounds.js';
import { milliseconds } from '../fields.js';
import { invalid } from '../schema.js';

interface Setting {
  readonly bound: Duration;
  readonly min: number;
  readonly max: number;
  readonly description: string;
  /** Bounds that must outlast this one. They grow in proportion to it, and never shrink. */
  readonly extends?: readonly Duration[];
}

const second = 1000;
const minute = 60 * second;

export const timeoutSettings = {
  tickMs: {
    bound: 'tickMs',
    min: 1,
    max: 100,
    description:
      'Interval at which a daemon checks its timers. A longer tick saves idle CPU and delays failover. An idle daemon ticks less often; elections are not affected.',
  },
  reportMs: {
    bound: 'guestReportMs',
    min: 100,
    max: 2 * second,
    extends: ['mailSilenceMs', 'replicaSilentMs', 'lanSilentMs', 'linkSilentMs', 'guardGraceMs'],
    description:
      "Interval of the members' state reports. A member that is silent for five intervals no longer counts as protection.",
  },
  handshakeMs: {
    bound: 'bootstrapHandshakeMs',
    min: second,
    max: minute,
    description: 'Limit for the handshake between two members.',
  },
  qemuStartMs: {
    bound: 'qmpGreetingMs',
    min: second,
    max: 10 * minute,
    extends: ['transferOfferWaitMs'],
    description: 'Limit from the start of QEMU until its monitor answers.',
  },
  qmpRequestMs: {
    bound: 'qmpRequestMs',
    min: second,
    max: 10 * minute,
    description:
      'A QEMU that does not respond for this long is restarted, unless it has the last in-sync guest.',
  },
  firstBootMs: {
    bound: 'firstBootWaitMs',
    min: second,
    max: 10 * minute,
    extends: ['rebootWaitMs'],
    description: 'How long the first primary waits for missing members before it boots the guest.',
  },
  silentMemberMs: {
    bound: 'silentMemberWaitMs',
    min: 5 * second,
    max: 60 * minute,
    description:
      'How long the VM waits for an unreachable member that may have the last in-sync guest, before it boots from in-sync disks. A member whose host still shows that guest is waited for without a limit.',
  },
  initialSyncMs: {
    bound: 'fillWaitMs',
    min: second,
    max: 60 * minute,
    description: 'How long `falcon up` waits for the initial sync after a boot. Clients do not wait for it.',
  },
  backupLagMs: {
    bound: 'comparedLateMs',
    min: 100,
    max: 5 * second,
    extends: ['releaseAloneMs', 'guestMuteMs', 'streamLateMs'],
    description:
      "How long `compared` output waits for a backup's guest before a checkpoint is taken instead. Raising it also lengthens the wait for a failed backup, and for a late passive one.",
  },
  checkpointPauseMs: {
    bound: 'transferPauseMaxMs',
    min: second,
    max: minute,
    extends: ['transferFailingMs', 'adminVerifyMs'],
    description:
      "Longest time for which a checkpoint may pause the primary's guest or hold its input before it is aborted. At most `syncStallMs`.",
  },
  syncStallMs: {
    bound: 'transferProgressWaitMs',
    min: 5 * second,
    max: 10 * minute,
    extends: ['transferOfferWaitMs', 'transferConfirmWaitMs', 'adminSyncMs', 'adminVerifyMs'],
    description: 'A checkpoint or resync without progress for this long is aborted.',
  },
  handoverMs: {
    bound: 'handoverSyncMs',
    min: second,
    max: 10 * minute,
    extends: ['handoverOutcomeMs', 'adminTransferMs'],
    description: 'How long `falcon transfer-leader` tries to bring its target in sync.',
  },
  daemonStartMs: {
    bound: 'daemonStartMs',
    min: second,
    max: 60 * minute,
    extends: ['hostScriptMs', 'launchLockWaitMs', 'hostStartMs'],
    description: 'How long `falcon up` waits for a daemon to answer.',
  },
  daemonStopMs: {
    bound: 'shutdownWaitMs',
    min: 6 * second,
    max: 10 * minute,
    extends: ['guestStopMs', 'hostStopMs'],
    description: 'How long `falcon down` waits for a daemon to exit before it sends signals.',
  },
  servingMs: {
    bound: 'primaryWaitMs',
    min: second,
    max: 60 * minute,
    description: "How long `falcon up` waits for a serving primary, in addition to the guest's boot time.",
  },
  adminRequestMs: {
    bound: 'adminRequestMs',
    min: 100,
    max: minute,
    extends: ['adminSlowMs', 'adminIdleMs', 'missedHostMs'],
    description: 'Limit for a short admin request, such as that of `falcon status`.',
  },
  statusPollMs: {
    bound: 'pollMs',
    min: 10,
    max: second,
    description: 'Interval at which a waiting command polls the daemons.',
  },
} as const satisfies Record<string, Setting>;

export type TimeoutName = keyof typeof timeoutSettings;
export type TimeoutsConfig = Readonly<Partial<Record<TimeoutName, number | undefined>>>;

interface WithTimeouts {
  readonly timeouts?: TimeoutsConfig | undefined;
}

export const timeoutNames = Object.keys(timeoutSettings) as readonly TimeoutName[];

function timeoutSchema(name: TimeoutName): z.ZodOptional<z.ZodInt> {
  const { bound, min, max, description } = timeoutSettings[name];
  return milliseconds(min, max).optional().meta({ description, default: defaultBounds[bound] });
}

export const timeoutsSchema = z.strictObject(
  Object.fromEntries(timeoutNames.map((name) => [name, timeoutSchema(name)])) as Record<
    TimeoutName,
    ReturnType<typeof timeoutSchema>
  >,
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

/** For a daemon, whose process has one cluster. Any other program may open several, and uses `boundsOf`. */
export function useTimeouts(config: WithTimeouts): void {
  overrideBounds(overridesOf(config));
}

export function boundsOf({ config }: { readonly config: WithTimeouts }): Bounds {
  return config.timeouts === undefined ? defaultBounds : { ...defaultBounds, ...overridesOf(config) };
}

function overridesOf({ timeouts = {} }: WithTimeouts): Partial<Durations> {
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
  return overrides;
}
