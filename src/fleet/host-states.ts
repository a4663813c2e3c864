/**
 * The states of a host, with the names and transitions of CloudStack's Host HA. Three are our own. A host that was reset counts as well when
 * it is, and not because a wait has ended: then it is suspect again. One that is well again before its power was switched is left alone, and so is
 * one that is seen at work by then.
 *
 * Source of the names: Apache CloudStack, HAConfig.java.
 */

export const hostStates = [
  'Disabled',
  'Ineligible',
  'Available',
  'Suspect',
  'Checking',
  'Degraded',
  'Recovering',
  'Recovered',
  'Fencing',
  'Fenced',
] as const;
export type HostState = (typeof hostStates)[number];

export const hostEvents = [
  'Enabled',
  'Disabled',
  'Eligible',
  'Ineligible',
  'HealthCheckPassed',
  'HealthCheckFailed',
  'PerformActivityCheck',
  'TooFewActivityCheckSamples',
  'ActivityCheckFailureUnderThresholdRatio',
  'ActivityCheckFailureOverThresholdRatio',
  'PeriodicRecheckResourceActivity',
  'RetryRecovery',
  'Recovered',
  'RecoveryOperationThresholdExceeded',
  'RecoveryWaitPeriodTimeout',
  'RetryFencing',
  'Fenced',
] as const;
export type HostEvent = (typeof hostEvents)[number];

type Row = Readonly<Partial<Record<HostEvent, HostState>>>;

const off: Row = { Disabled: 'Disabled', Ineligible: 'Ineligible' };
/** The last check before its power is switched has found it active, or was inconclusive. */
const spared: Row = {
  ActivityCheckFailureUnderThresholdRatio: 'Degraded',
  TooFewActivityCheckSamples: 'Suspect',
};

export const transitions: Readonly<Record<HostState, Row>> = {
  Disabled: { Enabled: 'Available' },
  Ineligible: { ...off, Eligible: 'Available' },
  Available: { ...off, HealthCheckPassed: 'Available', HealthCheckFailed: 'Suspect' },
  Suspect: {
    ...off,
    HealthCheckFailed: 'Suspect',
    PerformActivityCheck: 'Checking',
    HealthCheckPassed: 'Available',
  },
  Checking: {
    ...off,
    TooFewActivityCheckSamples: 'Suspect',
    ActivityCheckFailureUnderThresholdRatio: 'Degraded',
    ActivityCheckFailureOverThresholdRatio: 'Recovering',
    HealthCheckPassed: 'Available',
  },
  Degraded: {
    ...off,
    HealthCheckFailed: 'Degraded',
    HealthCheckPassed: 'Available',
    PeriodicRecheckResourceActivity: 'Suspect',
  },
  Recovering: {
    ...off,
    RetryRecovery: 'Recovering',
    Recovered: 'Recovered',
    RecoveryOperationThresholdExceeded: 'Fencing',
    HealthCheckPassed: 'Available',
    ...spared,
  },
  Recovered: { ...off, HealthCheckPassed: 'Available', RecoveryWaitPeriodTimeout: 'Suspect' },
  Fencing: {
    ...off,
    RetryFencing: 'Fencing',
    Fenced: 'Fenced',
    HealthCheckPassed: 'Available',
    ...spared,
  },
  // A fenced host stays fenced until it is seen to be powered on again.
  Fenced: { Disabled: 'Disabled', HealthCheckPassed: 'Ineligible', HealthCheckFailed: 'Fenced' },
};

/** The state that follows; null: the event means nothing in this one. */
export function nextState(state: HostState, event: HostEvent): HostState | null {
  return transitions[state][event] ?? null;
}

/** Something is being found out, or done, about a host in these. */
export const troubledStates: readonly HostState[] = [
  'Suspect',
  'Checking',
  'Degraded',
  'Recovering',
  'Recovered',
  'Fencing',
];
