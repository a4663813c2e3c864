/** The options that control how a repository takes a backup. */
import { basename } from 'node:path';

import { mebibyte } from '../lib/disks.js';
import { FalconError } from '../lib/errors.js';
import { parseBytes } from '../lib/typed-values.js';
import {
  isPointLabel,
  type PointChoice,
  pointOfName,
  requirePointLabel,
} from '../operations/archive/points.js';
import type { RepositoryOrder } from '../operations/archive/repository.js';
import type { Retention } from '../operations/archive/retention.js';
import type { Options, OptionSpecs, Output } from './command.js';
import { isLocalTime, parseSince } from './since.js';

export const retentionOptions = {
  'keep-daily': { type: 'string', value: 'N', help: 'keep the first point of each of the last N days' },
  'keep-weekly': { type: 'string', value: 'N', help: 'keep the first point of each of the last N weeks' },
} as const satisfies OptionSpecs;

export const repositoryOptions = {
  full: { type: 'boolean', help: 'read all of the disks, and begin a new chain' },
  name: { type: 'string', value: 'NAME', help: 'name the point, which keeps it until it is removed' },
  ...retentionOptions,
  'repository-id': {
    type: 'string',
    value: 'ID',
    help: 'as a schedule: require the repository with this id, and verify a part of it',
  },
} as const satisfies OptionSpecs;

export const continueOption = {
  continue: { type: 'boolean', help: 'take over the repository of the cluster that ran this VM before' },
} as const satisfies OptionSpecs;

export const atOption = {
  at: {
    type: 'string',
    value: 'TIME',
    help: "a point's name, or the newest up to a time such as 2h or 2026-01-02T03:04Z",
  },
} as const satisfies OptionSpecs;

export const rateOption = {
  rate: { type: 'string', value: 'SIZE', help: 'read at most so much a second, such as 50M' },
} as const satisfies OptionSpecs;

/** In whole MiB/s; null: it is not given. Errors: USAGE. */
export function rateOf(options: Options): number | null {
  const text = options.value('rate');
  if (text === null) return null;
  const rate = Math.floor(parseBytes(text.replace(/\/s$/, ''), '--rate') / mebibyte);
  if (rate === 0) throw new FalconError('USAGE', `--rate must be at least 1M, not ${JSON.stringify(text)}`);
  return rate;
}

/** null: it is not given. Errors: USAGE. */
export function countOf(options: Options, name: keyof typeof retentionOptions): number | null {
  const text = options.value(name);
  if (text === null || /^\d{1,3}$/.test(text)) return text === null ? null : Number(text);
  throw new FalconError('USAGE', `--${name} must be a number from 0 to 999, not ${JSON.stringify(text)}`);
}

/** null: all points are kept. Errors: USAGE. */
export function retentionOf(options: Options): Retention | null {
  const [keepDaily, keepWeekly] = [countOf(options, 'keep-daily'), countOf(options, 'keep-weekly')];
  if ((keepDaily === null) !== (keepWeekly === null))
    throw new FalconError('USAGE', 'give both --keep-daily and --keep-weekly, or neither to keep all points');
  return keepDaily === null || keepWeekly === null ? null : { keepDaily, keepWeekly };
}

/** Of `falcon points receive`. Errors: USAGE. */
export function receiveOrderOf(options: Options): RepositoryOrder {
  const [mac, uuid = null] = options.value('continue')?.split(',') ?? [];
  return {
    cluster: options.needed('cluster'),
    ...repositoryOrderOf(options),
    ...(mac !== undefined && { continues: { mac, uuid } }),
  };
}

/** Errors: USAGE. */
export function repositoryOrderOf(options: Options): Omit<RepositoryOrder, 'cluster'> {
  const name = options.value('name');
  return {
    id: options.value('repository-id'),
    full: options.flag('full'),
    retention: retentionOf(options),
    ...(name !== null && { name: requirePointLabel(name) }),
  };
}

/** Errors: USAGE. */
export function choiceOf(options: Options, output: Output): PointChoice | undefined {
  const text = options.value('at');
  return text === null ? undefined : parseChoice(text, '--at', output);
}

/** Errors: USAGE. */
export function parseChoice(text: string, option: string, output: Output): PointChoice {
  if (isPointLabel(text)) return text;
  const name = pointOfName(basename(text));
  if (name === basename(text)) return name;
  if (name !== null) throw new FalconError('USAGE', `${text} is not a point; did you mean ${name}?`);
  const at = new Date(Math.max(parseSince(text, Date.now(), option), 0));
  if (isLocalTime(text) && at.getTimezoneOffset() !== 0)
    output.say(
      `${text} is taken as local time, which is ${at.toISOString()}; append Z for UTC, as points are listed`,
    );
  return at.getTime();
}
