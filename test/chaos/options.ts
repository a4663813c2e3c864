/** The options of a chaos run, from the environment as make passes it on. */
import { randomInt } from 'node:crypto';

import { FalconError } from '../../src/lib/errors.js';
import { type BackupSetting, backupSettings } from '../../src/lib/release-mode.js';
import { actions } from './actions.js';
import type { Action } from './step.js';
import { type Guest, guests } from './guests.js';

export interface Options {
  readonly seconds: number;
  readonly seed: number;
  readonly guest: Guest;
  readonly backups: BackupSetting;
  /** The third host begins as a witness. */
  readonly witness: boolean;
  readonly actions: readonly Action[];
  readonly logs: string | null;
  readonly json: boolean;
}

export const help = `usage: make chaos [NAME=VALUE]...

Runs a VM on three hosts (network namespaces) while clients write to it, a random operator runs admin commands,
and hosts die silently, reboot, fail to start their daemon, hang, fill up, lose one direction of a link or get busy.
The actions all-* strike every host at once, and overlap stops or kills a command while another one runs.
Only an ordered reboot of the guest may change its boot id. Stops at the first violation, keeps the logs, and prints
the seed and the timeline. The actions on volumes need loop devices.

  SECONDS=N     no step starts later than this; CHAOS_SECONDS without make  [300]
  SEED=N        decides the order of steps, their targets and their delays  [random]
  VM=debian     installed Debian with PostgreSQL; or small: Redis           [debian]
  BACKUPS=auto  vm.backups: active, passive or auto                         [auto]
  WITNESS=1     begin with two guests and a witness
  ACTIONS=A,B   only these actions                                          [all]
  LOGS=DIR      keep the logs there, also after a good run
  JSON=1        the last line is one JSON object

Actions:
${actions.map(({ name }) => `  ${name}`).join('\n')}

Exit status: 0 no violation; 1 a violation; 2 wrong usage; 130 interrupted.`;

/** An empty value counts as absent. Errors: USAGE. */
export function parseOptions(env: NodeJS.ProcessEnv): Options {
  const names = env['ACTIONS'];
  const settings = backupSettings.map((name) => ({ name }));
  return {
    seconds: integer('SECONDS', env['CHAOS_SECONDS'] || '300', 86_400),
    seed: integer('SEED', env['SEED'] || String(randomInt(2 ** 32)), 2 ** 32 - 1),
    guest: named('VM', env['VM'] || 'debian', guests),
    backups: named('BACKUPS', env['BACKUPS'] || 'auto', settings).name,
    witness: integer('WITNESS', env['WITNESS'] || '0', 1) === 1,
    actions: names ? names.split(',').map((name) => named('ACTIONS', name, actions)) : actions,
    logs: env['LOGS'] || null,
    json: integer('JSON', env['JSON'] || '0', 1) === 1,
  };
}

function integer(option: string, value: string, max: number): number {
  if (/^\d+$/.test(value) && Number(value) <= max) return Number(value);
  throw new FalconError('USAGE', `${option} must be 0 to ${max}, not ${value}`);
}

function named<T extends { readonly name: string }>(option: string, value: string, all: readonly T[]): T {
  const found = all.find(({ name }) => name === value);
  if (found !== undefined) return found;
  throw new FalconError('USAGE', `${option}: ${value} is none of ${all.map(({ name }) => name).join(', ')}`);
}
