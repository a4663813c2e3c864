import { existsSync, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';

import { parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { orNull } from '../../lib/optional-file.js';
import { formatBytes } from '../../lib/units.js';
import {
  listPoints,
  removeAt,
  type RepositoryPlace,
  verifyAt,
} from '../../operations/archive/point-commands.js';
import { servePoint } from '../../operations/archive/point-link.js';
import type { PointReport } from '../../operations/archive/point-list.js';
import { nameAt, type PointChoice } from '../../operations/archive/points.js';
import { serveRepository } from '../../operations/archive/repository-link.js';
import type { RepositoryOrder } from '../../operations/archive/repository.js';
import { scheduledRetention } from '../../operations/archive/schedule.js';
import { indexSchema } from '../../operations/archive/snapshot-index.js';
import { syncStore } from '../../operations/archive/snapshot-store.js';
import { stateMarker } from '../../operations/archive/snapshot-sync.js';
import { copyToServers, currentRepository } from '../../operations/archive/snapshot.js';
import {
  forgetRepository,
  removeVmPoints,
  verifyVmPoints,
} from '../../operations/archive/vm-point-commands.js';
import {
  choosePoint,
  readVmPoints,
  type VmPoints,
  warnOfUnread,
} from '../../operations/archive/vm-points.js';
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
  "DIR is a repository, also as [USER@]HOST:/DIRECTORY, or a VM. A VM's points are those of its schedule, of its earlier\n" +
  'schedules, and the snapshots on its servers.';

/** What a command reports of a repository, or of a VM. */
interface Listing {
  /** `storedIn`, for a VM: the members or repositories that have the point. */
  readonly reports: readonly (PointReport & { readonly storedIn?: readonly string[] })[];
  /** A repository that could not be read, so that points may be missing. */
  readonly failure?: FalconError | undefined;
}

export const pointsList: Command = {
  name: 'points list',
  summary: 'list the points of a repository or a VM',
  about: `Prints each point's time in UTC, the room that it adds, its last verification, its name, and any known damage.\n${where}`,
  options: { ...atOption, json },
  async run(given, options, output) {
    const choice = choiceOf(options, output);
    const { reports, failure }: Listing = isVm(given)
      ? listingOf(await readVmPoints(openCluster(given)), choice, output)
      : { reports: await listPoints(repositoryAt(given), choice) };
    print(reports, options, output);
    const expiredBytes = reports.reduce((sum, report) => sum + report.expiredBytes, 0);
    if (expiredBytes > 0 && !options.flag('json'))
      output.say(
        `the sizes include ${formatBytes(expiredBytes)} in backing files of expired points, which are merged later`,
      );
    if (failure !== undefined) throw failure;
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
    const { reports, failure }: Listing = isVm(given)
      ? listingOf(await verifyVmPoints(openCluster(given), { choice, rate }, output), choice, output)
      : { reports: await verifyAt(repositoryAt(given), { choice, rate }, output) };
    print(reports, options, output);
    const damaged = reports.filter(({ problem }) => problem !== null).length;
    if (damaged === 0 && failure !== undefined) throw failure;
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
    'DIR is a repository, also as [USER@]HOST:/DIRECTORY, or a VM, which stands for the repository of its new points.',
  options: { ...retentionOptions, ...removalOptions },
  async run(given, options, output) {
    const retention =
      retentionOf(options) ?? (isVm(given) ? await scheduledRetention(openCluster(given)) : null);
    const vm = isVm(given) ? openCluster(given) : null;
    const place = vm === null ? repositoryAt(given) : await currentRepository(vm);
    const params = { which: { retention }, dryRun: options.flag('dry-run'), rate: rateOf(options) };
    const removed = await removeAt(place, params, output);
    if (vm !== null && !params.dryRun) await copyToServers(vm, place, output);
    return printRemoved(removed, options, output);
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
    const known = isVm(given) ? await readVmPoints(openCluster(given)) : null;
    const places = known?.points.flatMap(({ copies }) => copies.map((copy) => copy.repository)) ?? [
      repositoryAt(given),
    ];
    const names = options.all('POINT').map((text) => {
      if (parseDuration(text) !== null)
        throw new FalconError('USAGE', `POINT must be a name or a time, not the age ${text}`);
      const choice = parseChoice(text, 'POINT', output);
      if (typeof choice !== 'string') return nameAt(choice);
      if (text === choice || places.some((place) => isRepositoryAt(place, dirname(text)))) return choice;
      throw new FalconError(
        'USAGE',
        `${text} is not in ${known === null ? `the repository ${places[0]!.target.directory}` : 'a repository of the VM'}`,
      );
    });
    if (names.length === 0) throw new FalconError('USAGE', 'POINT is missing; see falcon points list');
    const [force, dryRun, rate] = [options.flag('force'), options.flag('dry-run'), rateOf(options)];
    const removed = await (known === null
      ? removeAt(places[0]!, { which: { names, force }, dryRun, rate }, output)
      : removeVmPoints(known, { names, force, dryRun, rate }, output));
    return printRemoved(removed, options, output);
  },
};

export const pointsForget: Command = {
  name: 'points forget',
  summary: "take the repository of an earlier schedule off a VM's list",
  about:
    'For a repository that is gone for good: while it cannot be read, the VM gets no new snapshot, since its name may be in\n' +
    'use there. TARGET is written as it was for falcon schedule --to. No file is removed.',
  operand: 'TARGET',
  options: {},
  async run(directory, options, output) {
    const target = options.needed('TARGET');
    await forgetRepository(openCluster(directory), parseTarget(target));
    output.out(`the points of ${target} are no longer listed`);
    return exitCodes.ok;
  },
};

export const pointsSync: Command = {
  name: 'points sync',
  summary: "exchange the index of a VM's snapshots on standard input and output",
  about: "A command that reads or changes a VM's snapshots runs this over ssh, on each member's copy DIR.",
  options: {},
  async run(directory, _options, output) {
    const input = process.stdin.isTTY ? '' : await text(process.stdin);
    const index = orNull(() => ({ data: indexSchema.nullable().parse(JSON.parse(input)) }));
    if (index === null) throw new FalconError('USAGE', 'standard input has no index; see falcon points list');
    output.out(
      `${stateMarker}${JSON.stringify(await syncStore(parseTarget(directory).directory, index.data))}`,
    );
    return exitCodes.ok;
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

function repositoryAt(given: string): RepositoryPlace {
  return { target: parseTarget(given), host: null };
}

/** Errors: those of choosePoint. */
function listingOf(known: VmPoints, choice: PointChoice | undefined, output: Output): Listing {
  const { points, unread, scheduled, former } = known;
  if (scheduled === null && points.length + unread.length + former.length === 0)
    throw new FalconError(
      'USAGE',
      'the VM has no schedule and no snapshots; give a repository in place of the VM',
    );
  const chosen = choice === undefined ? points : [choosePoint(known, choice)];
  const failed = choice === undefined ? unread.findLast(({ until }) => until !== null) : undefined;
  warnOfUnread({ unread: unread.filter((one) => one !== failed) }, output);
  return {
    reports: chosen.map(({ report, copies }) => ({
      ...report,
      storedIn: copies
        .filter((copy) => copy.report.problem === report.problem)
        .map((copy) => copy.where)
        .sort(),
    })),
    failure: failed?.error,
  };
}

function isRepositoryAt({ target, host }: RepositoryPlace, directory: string): boolean {
  if (directory === target.directory) return true;
  const areHere = (target.ssh ?? host) === null && existsSync(directory) && existsSync(target.directory);
  return areHere && realpathSync(directory) === realpathSync(target.directory);
}

function printRemoved(reports: readonly PointReport[], options: Options, output: Output): number {
  const dryRun = options.flag('dry-run');
  if (options.flag('json')) output.out(JSON.stringify(reports));
  else if (reports.length === 0) output.out('no point has expired');
  else for (const { at } of reports) output.out(`${dryRun ? 'would remove' : 'removed'} ${inSeconds(at)}`);
  return exitCodes.ok;
}

function inSeconds(time: string): string {
  return time.replace(/\.\d+/, '');
}

function print(reports: Listing['reports'], options: Options, output: Output): void {
  if (options.flag('json')) return output.out(JSON.stringify(reports));
  const isOfVm = reports.some(({ storedIn }) => storedIn !== undefined);
  const rows = reports.map(
    ({ at, kind, consistency, bytes, verifiedAt, label, storedIn, problem, crashReason }) => [
      inSeconds(at),
      kind ?? '?',
      consistency ?? '?',
      bytes === null ? '?' : formatBytes(bytes),
      inSeconds(verifiedAt ?? '-'),
      label ?? '-',
      ...(storedIn === undefined ? [] : [storedIn.join(',') || '-']),
      problem ?? (crashReason === null ? '-' : `not frozen: ${crashReason}`),
    ],
  );
  for (const line of aligned([
    ['TIME', 'KIND', 'CONSISTENCY', 'SIZE', 'VERIFIED', 'NAME', ...(isOfVm ? ['STORED'] : []), 'PROBLEM'],
    ...rows,
  ]))
    output.out(line);
}
