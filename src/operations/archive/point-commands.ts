/** Listing, verifying and removing points, on the machine that has the repository. */
import { basename } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

import * as z from 'zod';

import { recoverStaging } from '../../adapters/archive/archive-staging.js';
import type { ArchiveTarget } from '../../api/archive/target.js';
import { Channel } from '../../hosts/channel.js';
import { startOn, startSshAsUser } from '../../hosts/ssh.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { oneLine } from '../../lib/one-line.js';
import { formatBytes } from '../../lib/units.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { backupFailureOf } from './archive-remote.js';
import { Catalog, type Point } from './catalog.js';
import { describePoints, type PointReport, reportSchema, usedBytes } from './point-list.js';
import { choiceWords, type PointChoice } from './points.js';
import { expiredBy, expiryText, Pruner } from './prune.js';
import { lockForPruning, lockForWriting, ownerOf, whileUnpruned } from './repository-directory.js';
import type { Retention } from './retention.js';
import { recordRemoval } from './snapshot-index.js';
import { Verifier } from './verifier.js';
import { Work } from './work.js';

export interface RepositoryPlace {
  readonly target: ArchiveTarget;
  /** The ssh destination of a host that mounts the directory; null: none is needed. */
  readonly host: string | null;
}

/** Starts `falcon points` on the machine that has the repository; null: this machine has it. */
export function startAtRepository(
  { target, host }: RepositoryPlace,
  [verb, ...words]: readonly [string, ...string[]],
  interrupt?: Interrupt,
): Channel | null {
  const ssh = target.ssh ?? host;
  if (ssh === null) return null;
  const start = target.ssh === null ? startOn : startSshAsUser;
  return new Channel(ssh, start(ssh, ['falcon', 'points', verb, target.directory, ...words]), interrupt);
}

/** Runs `here`, or over ssh `falcon points` with `words`. Errors: BACKUP_INVALID, BACKUP_REFUSED, HOST_UNREACHABLE. */
async function atRepository(
  place: RepositoryPlace,
  words: readonly [string, ...string[]],
  here: (directory: string) => PointReport[] | Promise<PointReport[]>,
  say: (line: string) => void = () => undefined,
): Promise<PointReport[]> {
  const remote = startAtRepository(place, [...words, '--json']);
  if (remote === null) return here(place.target.directory);
  remote.input.end();
  createInterface(remote.diagnostics).on('line', (line) => line.startsWith('falcon: ') || say(oneLine(line)));
  const [out, failure] = await Promise.all([text(remote.output), backupFailureOf(remote)]);
  // A login shell may print something first.
  const [json] = /\[(\{"at":.*\})?\]$/m.exec(out) ?? [];
  if (json === undefined)
    throw failure ?? new FalconError('BACKUP_FAILED', `${remote.destination} has listed no points`);
  return z
    .array(reportSchema)
    .parse(JSON.parse(json))
    .map((report) => ({ ...report, name: basename(report.file) }));
}

/** The oldest first. Without `choice` all of them. Errors: those of atRepository, USAGE. */
export function listPoints(place: RepositoryPlace, choice?: PointChoice): Promise<PointReport[]> {
  return atRepository(place, ['list', ...choiceWords(choice)], (directory) => {
    const catalog = new Catalog(directory);
    return describePoints(catalog, choice === undefined ? catalog.listed : [catalog.choose(choice)]);
  });
}

export interface VerifyParams {
  /** Absent: all points. */
  readonly choice?: PointChoice | undefined;
  /** In MiB/s. */
  readonly rate?: number | null;
}

/** Errors: BACKUP_INVALID, USAGE, INTERRUPTED. */
export async function verifyPoints(
  directory: string,
  { choice, rate }: VerifyParams,
  output: Output,
): Promise<PointReport[]> {
  const interrupt = new Interrupt();
  return whileUnpruned(directory, interrupt, async () => {
    const catalog = new Catalog(directory);
    const points = choice === undefined ? catalog.listed : [catalog.choose(choice)];
    const verifier = new Verifier(catalog, {
      work: new Work(stepProgress(interrupt, output), rate),
      warn: output.say,
    });
    await verifier.verify(catalog.withBacking(points.flatMap(({ files }) => files)));
    return describePoints(catalog.reloaded(verifier.damaged), points);
  }).finally(() => interrupt.dispose());
}

/** Errors: those of atRepository and verifyPoints. */
export function verifyAt(
  place: RepositoryPlace,
  params: VerifyParams,
  output: Output,
): Promise<PointReport[]> {
  const words = ['verify', ...choiceWords(params.choice), ...rateWords(params.rate)] as const;
  return atRepository(place, words, (directory) => verifyPoints(directory, params, output), output.say);
}

function rateWords(rate: number | null = null): string[] {
  return rate === null ? [] : ['--rate', `${rate}M`];
}

export interface RemoveParams {
  /** Points by their names or labels, or all that a retention does not keep. */
  readonly which:
    { readonly names: readonly string[]; readonly force: boolean } | { readonly retention: Retention | null };
  readonly dryRun: boolean;
  /** In MiB/s. */
  readonly rate?: number | null;
}

/** Errors: those of atRepository and removePoints. */
export function removeAt(
  place: RepositoryPlace,
  params: RemoveParams,
  output: Output,
): Promise<PointReport[]> {
  const { which, dryRun, rate } = params;
  const words =
    'names' in which
      ? (['remove', ...which.names, ...(which.force ? ['--force'] : [])] as const)
      : (['prune', ...retentionWords(which.retention)] as const);
  const here = async (directory: string): Promise<PointReport[]> => {
    const removed = await removePoints(directory, params, output);
    if (!dryRun) await recordRemoval(directory, removed);
    return removed;
  };
  return atRepository(
    place,
    [...words, ...(dryRun ? ['--dry-run'] : []), ...rateWords(rate)],
    here,
    output.say,
  );
}

export function retentionWords(retention: Retention | null): string[] {
  return retention === null
    ? []
    : ['--keep-daily', `${retention.keepDaily}`, '--keep-weekly', `${retention.keepWeekly}`];
}

/** Returns the points as they were. Errors: BACKUP_INVALID, BACKUP_REFUSED, BACKUP_FAILED, NOT_PRIVATE, USAGE, INTERRUPTED. */
export async function removePoints(
  given: string,
  { which, dryRun, rate }: RemoveParams,
  output: Output,
): Promise<PointReport[]> {
  if (dryRun) {
    const catalog = new Catalog(given);
    return describePoints(catalog, select(catalog, which, output));
  }
  ownerOf(given);
  const { directory, lock } = lockForWriting(given);
  using interrupt = new Interrupt();
  let pruning: ReturnType<typeof lockForPruning> = null;
  using _ = onExit(() => {
    pruning?.release();
    lock.release();
  });
  pruning = lockForPruning(directory);
  if (pruning === null)
    throw new FalconError('BACKUP_REFUSED', `a restore or a verification is reading ${directory}`);
  recoverStaging(directory);
  const catalog = new Catalog(directory);
  const points = select(catalog, which, output);
  const reports = describePoints(catalog, points);
  if ('retention' in which && reports.length > 0)
    output.say(`removing ${expiryText(reports.map(({ at }) => at))}`);
  const pruner = new Pruner(catalog, {
    work: new Work(stepProgress(interrupt, output), rate),
    warn: output.say,
  });
  pruner.expire(points);
  await pruner.compact();
  output.say(`${formatBytes(Math.max(usedBytes(catalog) - usedBytes(pruner.catalog), 0))} freed`);
  return reports;
}

/** Errors: USAGE, BACKUP_REFUSED. */
function select(catalog: Catalog, which: RemoveParams['which'], output: Output): Point[] {
  if ('retention' in which) {
    const points = expiredBy(catalog, which.retention);
    const jump = catalog.listed
      .filter((point) => !points.includes(point))
      .findLast(({ timing }, index) => index > 0 && timing.jump);
    if (jump !== undefined)
      output.say(
        `the pause or clock jump before ${jump.name} does not count towards the age of earlier points`,
      );
    return points;
  }
  const points = [...new Set(which.names.map((name) => catalog.choose(name)))];
  const good = catalog.listed.filter(({ problem }) => problem === null);
  if (!which.force && good.length > 0 && good.every((point) => points.includes(point)))
    throw new FalconError(
      'BACKUP_REFUSED',
      'no point that can be restored would be left; --force allows that',
    );
  return points;
}
