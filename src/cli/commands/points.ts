import { existsSync, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { formatBytes } from '../../lib/units.js';
import {
  atRepository,
  listPoints,
  removePoints,
  verifyPoints,
} from '../../operations/archive/point-commands.js';
import type { RemoveParams, RepositoryPlace } from '../../operations/archive/point-commands.js';
import { servePoint } from '../../operations/archive/point-link.js';
import type { PointReport } from '../../operations/archive/point-list.js';
import { choiceWords, nameAt } from '../../operations/archive/points.js';
import { repositoryWords, serveRepository } from '../../operations/archive/repository-link.js';
import type { RepositoryOrder } from '../../operations/archive/repository.js';
import { readSchedule, scheduledTarget } from '../../operations/archive/schedule.js';
import { repositoriesOf } from '../../operations/archive/snapshot.js';
import { aligned } from '../columns.js';
import type { Command, Options, Output } from '../command.js';
import {
  atOption,
  choiceOf,
  parseChoice,
  rateOf,
  rateOption,
  receiveOrderOf,
  repositoryOptions,
  retentionOf,
  retentionOptions,
} from '../repository-options.js';
import { parseDuration } from '../since.js';

const json = { type: 'boolean', help: 'print a JSON array' } as const;
const removalOptions = {
  'dry-run': { type: 'boolean', help: 'list the points that would be removed, and change nothing' },
  ...rateOption,
  json,
} as const;
const where =
  'DIR is a repository, also as [USER@]HOST:/DIRECTORY, or a VM that has a schedule or snapshots.';

export const pointsList: Command = {
  name: 'points list',
  summary: 'list the backup points of a repository',
  about: `Prints each point's time in UTC, the room that it adds, its last verification, its name, and any known damage.\n${where}`,
  options: { ...atOption, json },
  async run(given, options, output) {
    const reports = await listPoints(await placeOf(given, output), choiceOf(options, output));
    print(reports, options, output);
    const expiredBytes = reports.reduce((sum, report) => sum + report.expiredBytes, 0);
    if (expiredBytes > 0 && !options.flag('json'))
      output.say(
        `the sizes include ${formatBytes(expiredBytes)} in backing files of expired points, which are merged later`,
      );
    return exitCodes.ok;
  },
};

export const pointsVerify: Command = {
  name: 'points verify',
  summary: 'check the backup points of a repository against their checksums',
  about: `Reads every file that the points need, and records the result. The exit code is 9 if a point cannot be restored.\n${where}`,
  options: { ...atOption, ...rateOption, json },
  async run(given, options, output) {
    const [choice, rate] = [choiceOf(options, output), rateOf(options)];
    const reports = await atRepository(
      await placeOf(given, output),
      ['verify', ...choiceWords(choice), ...rateWords(rate)],
      (directory) => verifyPoints(directory, { choice, rate }, output),
      output.say,
    );
    print(reports, options, output);
    const damaged = reports.filter(({ problem }) => problem !== null).length;
    if (damaged === 0) return exitCodes.ok;
    throw new FalconError(
      'BACKUP_INVALID',
      `${damaged} of ${reports.length} points; see falcon restore --salvage and falcon points remove`,
    );
  },
};

export const pointsPrune: Command = {
  name: 'points prune',
  summary: 'remove expired backup points, and free their room',
  about:
    'Keeps named points, those of the last day and those that the options choose, and merges what they need of the\n' +
    "others. Without the options a VM's schedule decides, and in a repository no further point expires.\n" +
    'It works on a full target.\n' +
    where,
  options: { ...retentionOptions, ...removalOptions },
  async run(given, options, output) {
    const retention = retentionOf(options) ?? (isVm(given) ? await readSchedule(openCluster(given)) : null);
    const words = repositoryWords({ id: null, full: false, retention });
    const place = await placeOf(given, output);
    return remove({ place, which: { retention }, words: ['prune', ...words] }, options, output);
  },
};

export const pointsRemove: Command = {
  name: 'points remove',
  summary: 'remove the named backup points',
  about:
    "POINT is a point's name, or its exact time as falcon points list prints it. Later points keep what they need of it.\n" +
    `It works on a full target.\n${where}`,
  operand: 'POINT',
  repeatsOperand: true,
  options: {
    force: { type: 'boolean', help: 'even the last point that can be restored' },
    ...removalOptions,
  },
  async run(given, options, output) {
    const place = await placeOf(given, output);
    const names = options.all('POINT').map((text) => {
      if (parseDuration(text) !== null)
        throw new FalconError('USAGE', `POINT must be a name or a time, not the age ${text}`);
      const choice = parseChoice(text, 'POINT', output);
      if (typeof choice !== 'string') return nameAt(choice);
      if (text === choice || isRepositoryAt(place, dirname(text))) return choice;
      throw new FalconError('USAGE', `${text} is not in the repository ${place.target.directory}`);
    });
    if (names.length === 0) throw new FalconError('USAGE', 'POINT is missing; see falcon points list');
    const force = options.flag('force');
    return remove(
      { place, which: { names, force }, words: ['remove', ...names, ...(force ? ['--force'] : [])] },
      options,
      output,
    );
  },
};

export const pointsReceive: Command = {
  name: 'points receive',
  summary: 'store a backup from standard input',
  about: 'falcon backup runs this over ssh, on the machine that has the repository DIR.',
  options: {
    cluster: { type: 'string', value: 'NAME', help: 'whose backup it is' },
    continue: {
      type: 'string',
      value: 'MAC[,UUID]',
      help: 'take the repository over if its points are of this VM',
    },
    ...repositoryOptions,
  },
  run: (directory, options, output) =>
    receive(parseTarget(directory).directory, receiveOrderOf(options), output),
};

/** `warnings`: for the sender. */
export async function receive(
  directory: string,
  order: RepositoryOrder,
  output: Output,
  warnings: readonly string[] = [],
): Promise<number> {
  // A sender that leaves must not end this process before it has cleaned up.
  process.stdout.removeAllListeners('error').on('error', () => undefined);
  await serveRepository(directory, order, process.stdin, output, warnings);
  return exitCodes.ok;
}

export const pointsSend: Command = {
  name: 'points send',
  summary: 'serve a backup point on standard input and output',
  about: 'A command that reads a point runs this over ssh, on the machine that has the repository DIR.',
  options: atOption,
  async run(directory, options, output) {
    const stdout = process.stdout.removeAllListeners('error');
    await servePoint(parseTarget(directory).directory, choiceOf(options, output), process.stdin, stdout);
    return exitCodes.ok;
  },
};

function isVm(given: string): boolean {
  return existsSync(join(given, 'falcon.json'));
}

async function placeOf(given: string, output: Output): Promise<RepositoryPlace> {
  if (!isVm(given)) return { target: parseTarget(given), host: null };
  const place = openCluster(given);
  const [first, own] = await repositoriesOf(place);
  if (own !== undefined) output.say(`snapshots from before the schedule are in ${own.target.directory}`);
  return first ?? scheduledTarget(place);
}

function isRepositoryAt({ target, host }: RepositoryPlace, directory: string): boolean {
  if (directory === target.directory) return true;
  const areHere = (target.ssh ?? host) === null && existsSync(directory) && existsSync(target.directory);
  return areHere && realpathSync(directory) === realpathSync(target.directory);
}

function rateWords(rate: number | null): string[] {
  return rate === null ? [] : ['--rate', `${rate}M`];
}

interface Removal extends Pick<RemoveParams, 'which'> {
  readonly place: RepositoryPlace;
  /** The same for a command on another machine. */
  readonly words: readonly [string, ...string[]];
}

async function remove({ place, which, words }: Removal, options: Options, output: Output): Promise<number> {
  const [dryRun, rate] = [options.flag('dry-run'), rateOf(options)];
  const reports = await atRepository(
    place,
    [...words, ...(dryRun ? ['--dry-run'] : []), ...rateWords(rate)],
    (directory) => removePoints(directory, { which, dryRun, rate }, output),
    output.say,
  );
  if (options.flag('json')) output.out(JSON.stringify(reports));
  else if (reports.length === 0) output.out('no point has expired');
  else for (const { at } of reports) output.out(`${dryRun ? 'would remove' : 'removed'} ${inSeconds(at)}`);
  return exitCodes.ok;
}

function inSeconds(time: string): string {
  return time.replace(/\.\d+/, '');
}

function print(reports: readonly PointReport[], options: Options, output: Output): void {
  if (options.flag('json')) return output.out(JSON.stringify(reports));
  const rows = reports.map(({ at, kind, consistency, bytes, verifiedAt, label, problem, crashReason }) => [
    inSeconds(at),
    kind ?? '?',
    consistency ?? '?',
    bytes === null ? '?' : formatBytes(bytes),
    inSeconds(verifiedAt ?? '-'),
    label ?? '-',
    problem ?? (crashReason === null ? '-' : `not frozen: ${crashReason}`),
  ]);
  for (const line of aligned([
    ['TIME', 'KIND', 'CONSISTENCY', 'SIZE', 'VERIFIED', 'NAME', 'PROBLEM'],
    ...rows,
  ]))
    output.out(line);
}
