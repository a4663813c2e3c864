/** The options that say how a repository takes a backup. */
import { FalconError } from '../lib/errors.js';
import type { RepositoryOrder } from '../operations/backup/repository.js';
import type { Options, OptionSpecs } from './command.js';
import { parseSince } from './since.js';

export const retentionOptions = {
  'keep-daily': { type: 'string', value: 'N', help: 'keep the first point of each of the last N days' },
  'keep-weekly': { type: 'string', value: 'N', help: 'keep the first point of each of the last N weeks' },
} as const satisfies OptionSpecs;

export const repositoryOptions = {
  full: { type: 'boolean', help: 'read all of the disks, and begin a new chain' },
  ...retentionOptions,
  'repository-id': { type: 'string', value: 'ID', help: 'fail unless the repository exists and has this id' },
} as const satisfies OptionSpecs;

export const atOption = {
  at: {
    type: 'string',
    value: 'TIME',
    help: 'the newest point up to this time, such as 2h or 2026-01-02T03:04:05Z',
  },
} as const satisfies OptionSpecs;

/** null: it is not given. Errors: USAGE. */
export function countOf(options: Options, name: keyof typeof retentionOptions): number | null {
  const text = options.value(name);
  if (text === null || /^\d{1,3}$/.test(text)) return text === null ? null : Number(text);
  throw new FalconError('USAGE', `--${name} must be a number from 0 to 999, not ${JSON.stringify(text)}`);
}

/** Errors: USAGE. */
export function repositoryOrderOf(options: Options): Omit<RepositoryOrder, 'cluster'> {
  const [keepDaily, keepWeekly] = [countOf(options, 'keep-daily'), countOf(options, 'keep-weekly')];
  if ((keepDaily === null) !== (keepWeekly === null))
    throw new FalconError('USAGE', 'give both --keep-daily and --keep-weekly, or neither to keep all points');
  const retention = keepDaily === null || keepWeekly === null ? null : { keepDaily, keepWeekly };
  return { id: options.value('repository-id'), full: options.flag('full'), retention };
}

/** Errors: USAGE. */
export function timeOf(options: Options): number | undefined {
  const text = options.value('at');
  return text === null ? undefined : parseSince(text, Date.now(), '--at');
}
