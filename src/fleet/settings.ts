/**
 * What operators can set for a host, a cluster, a zone or all of them; the narrowest one counts. Names and units are CloudStack's where it has
 * the setting: all but kvm.ha.health.check.interval and vm.replace.after. Its defaults let nine minutes pass before anything is done, ours some ten seconds.
 */

export interface Setting {
  readonly fallback: number;
  readonly min: number;
  readonly max: number;
  readonly unit: 's' | 'times' | 'ratio';
  readonly help: string;
}

const day = 86_400;

export const settingTable = {
  'kvm.ha.health.check.interval': {
    ...{ fallback: 1, min: 0.1, max: day, unit: 's' },
    help: 'between two health checks',
  },
  'kvm.ha.health.check.timeout': {
    ...{ fallback: 2, min: 0.1, max: day, unit: 's' },
    help: 'a host that has not answered by then has failed the check',
  },
  'kvm.ha.activity.check.interval': {
    ...{ fallback: 1, min: 0.1, max: day, unit: 's' },
    help: 'between two questions to the neighbours of a suspect host',
  },
  'kvm.ha.activity.check.timeout': {
    ...{ fallback: 3, min: 0.1, max: day, unit: 's' },
    help: 'a neighbour that has not answered by then knows nothing',
  },
  'kvm.ha.activity.check.max.attempts': {
    ...{ fallback: 5, min: 1, max: 100, unit: 'times' },
    help: 'answers of neighbours before anything is decided',
  },
  'kvm.ha.activity.check.failure.ratio': {
    ...{ fallback: 0.7, min: 0, max: 1, unit: 'ratio' },
    help: 'if more of them than this saw no activity, the host is reset',
  },
  'kvm.ha.degraded.max.period': {
    ...{ fallback: 60, min: 1, max: day, unit: 's' },
    help: 'a host that fails checks and is active is looked at again after so long',
  },
  'kvm.ha.recover.timeout': {
    ...{ fallback: 60, min: 1, max: day, unit: 's' },
    help: 'for a reset',
  },
  'kvm.ha.recover.failure.threshold': {
    ...{ fallback: 1, min: 0, max: 100, unit: 'times' },
    help: 'resets before a host is switched off',
  },
  'kvm.ha.recover.wait.period': {
    ...{ fallback: 300, min: 1, max: day, unit: 's' },
    help: 'a host that was reset has this long to become healthy',
  },
  'kvm.ha.fence.timeout': {
    ...{ fallback: 60, min: 1, max: day, unit: 's' },
    help: 'for switching a host off, until its BMC reports Off',
  },
  'kvm.ha.accepted.problematic.hosts.ratio': {
    ...{ fallback: 0.3, min: 0, max: 1, unit: 'ratio' },
    help: 'if more hosts of a cluster fail at once (and more than one), the network is suspected and no host is reset or fenced',
  },
  'vm.replace.after': {
    ...{ fallback: 10, min: 1, max: day, unit: 's' },
    help: 'a replica whose host is gone for so long gets a successor on another host',
  },
} as const satisfies Record<string, Setting>;

export type SettingName = keyof typeof settingTable;

export function isSettingName(name: string): name is SettingName {
  return Object.hasOwn(settingTable, name);
}

/** Why a setting cannot have this value; null: it can. */
export function refusesValue(name: SettingName, value: number): string | null {
  const { min, max, unit }: Setting = settingTable[name];
  const whole = unit !== 'times' || Number.isInteger(value);
  if (value >= min && value <= max && whole) return null;
  return `${name} must be ${whole ? '' : 'a whole number, '}${min} to ${max}${unit === 's' ? ' seconds' : ''}`;
}
