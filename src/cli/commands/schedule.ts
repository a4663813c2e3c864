import { parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import {
  endSchedule,
  readSchedule,
  type ScheduleChange,
  scheduleDefaults,
  setSchedule,
} from '../../operations/archive/schedule.js';
import { scheduleLines } from '../../operations/observe/schedule-text.js';
import type { Command, Options } from '../command.js';
import { continueOption, countOf, rateOf, rateOption, retentionOptions } from '../repository-options.js';
import { parseDuration } from '../since.js';
import { parseTimeOfDay } from '../time-of-day.js';

const { 'keep-daily': daily, 'keep-weekly': weekly } = retentionOptions;

export const schedule: Command = {
  name: 'schedule',
  summary: 'set or show the schedule of incremental backups',
  about:
    'The primary backs the VM up at once, and then at each interval. TARGET is a directory on storage that all hosts\n' +
    'share, or one on another machine that has Falcon and that each host reaches by ssh. Named points and recent ones are\n' +
    'kept too. An option that is left out keeps its value; without any, it shows the schedule.\n\n' +
    'The retention is stored in the repository, and the defaults are for an empty one. The command lists the points that a\n' +
    'shorter retention will remove.',
  options: {
    to: { type: 'string', value: 'TARGET', help: 'a directory, or [USER@]HOST:/DIRECTORY' },
    ...continueOption,
    every: { type: 'string', value: 'INTERVAL', help: 'such as 30m, 6h or 1d [1d]' },
    at: {
      type: 'string',
      value: 'HH:MM',
      help: 'time of day, in UTC or like 02:30+01:00; the first backup waits for it [none]',
    },
    rate: { ...rateOption.rate, help: 'read at most so much a second, such as 50M [none]' },
    'keep-daily': { ...daily, help: `${daily.help} [${scheduleDefaults.keepDaily}]` },
    'keep-weekly': { ...weekly, help: `${weekly.help} [${scheduleDefaults.keepWeekly}]` },
    off: { type: 'boolean', help: 'end the schedule; the points stay' },
    json: { type: 'boolean', help: 'print the schedule as a JSON object, or null' },
  },
  async run(directory, options, output) {
    const change = changeOf(options);
    const changes = Object.values(change).some((value) => value !== null);
    if (changes && options.flag('off')) throw new FalconError('USAGE', '--off goes with no other setting');
    if (options.flag('continue') && change.target === null)
      throw new FalconError('USAGE', '--continue needs --to');
    const place = openCluster(directory);
    if (changes) await setSchedule(place, { ...change, continues: options.flag('continue') }, output);
    if (options.flag('off')) await endSchedule(place);
    const now = await readSchedule(place);
    if (options.flag('json')) output.out(JSON.stringify(now));
    else
      for (const line of now === null ? ['no backups are scheduled'] : scheduleLines(now)) output.out(line);
    return exitCodes.ok;
  },
};

/** Errors: USAGE. */
function changeOf(options: Options): ScheduleChange {
  const [to, every] = [options.value('to'), options.value('every')];
  const everyMs = every === null ? null : (parseDuration(every) ?? 0);
  if (everyMs !== null && (everyMs < bounds.scheduleEveryMinMs || everyMs > bounds.scheduleEveryMaxMs))
    throw new FalconError(
      'USAGE',
      `--every must be from 1m to 366d, such as 30m or 6h, not ${JSON.stringify(every)}`,
    );
  const target = to === null ? null : parseTarget(to);
  const at = options.value('at');
  return {
    target,
    everyMs,
    timeOfDayMs: at === null || at === 'none' ? at : parseTimeOfDay(at, '--at'),
    rateMiBPerSecond: options.value('rate') === 'none' ? 'none' : rateOf(options),
    keepDaily: countOf(options, 'keep-daily'),
    keepWeekly: countOf(options, 'keep-weekly'),
  };
}
