import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { parseTarget } from '../../api/backup-target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { startSsh, startSshAsUser } from '../../hosts/ssh.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { formatBytes } from '../../lib/units.js';
import { describePoints, reportsThere, verifyPoints } from '../../operations/backup/point-list.js';
import type { PointReport } from '../../operations/backup/point-list.js';
import { listPoints, pointAt } from '../../operations/backup/points.js';
import { serveRepository } from '../../operations/backup/repository-link.js';
import { scheduledTarget } from '../../operations/backup/schedule.js';
import { aligned } from '../columns.js';
import type { Command, Options, Output } from '../command.js';
import { atOption, repositoryOptions, repositoryOrderOf, timeOf } from '../repository-options.js';

const json = { type: 'boolean', help: 'print a JSON array' } as const;
const where = 'DIR is a repository, also as [USER@]HOST:/DIRECTORY, or a VM that has a schedule.';

export const pointsList: Command = {
  name: 'points list',
  summary: 'list the backup points of a repository',
  about: `Prints each point's time in UTC, its kind and its size, and whether files are missing.\n${where}`,
  options: { json },
  async run(given, options, output) {
    print(await atRepository(given, ['list'], describePoints), options, output);
    return exitCodes.ok;
  },
};

export const pointsVerify: Command = {
  name: 'points verify',
  summary: 'check the backup points of a repository against their checksums',
  about: `Reads every file that the points need. The exit code is 9 if a point cannot be restored.\n${where}`,
  options: { ...atOption, json },
  async run(given, options, output) {
    const at = timeOf(options);
    const words = at === undefined ? ['verify'] : ['verify', '--at', new Date(at).toISOString()];
    const reports = await atRepository(given, words, (directory) =>
      verifyPoints(
        directory,
        () => (at === undefined ? listPoints(directory) : [pointAt(directory, at)]),
        output,
      ),
    );
    print(reports, options, output);
    const damaged = reports.filter(({ problem }) => problem !== null).length;
    if (damaged === 0) return exitCodes.ok;
    throw new FalconError(
      'BACKUP_INVALID',
      `${damaged} of ${reports.length} points; falcon backup --full begins a new chain`,
    );
  },
};

export const pointsReceive: Command = {
  name: 'points receive',
  summary: 'store a backup from standard input',
  about: 'falcon backup runs this over ssh, on the machine that has the repository DIR.',
  options: { cluster: { type: 'string', value: 'NAME', help: 'whose backup it is' }, ...repositoryOptions },
  async run(directory, options, output) {
    const order = { cluster: options.needed('cluster'), ...repositoryOrderOf(options) };
    // A sender that leaves must not end this process before it has cleaned up.
    process.stdout.removeAllListeners('error').on('error', () => undefined);
    await serveRepository(parseTarget(directory).directory, order, process.stdin, output);
    return exitCodes.ok;
  },
};

/** Runs the command on the machine that has the repository. */
async function atRepository(
  given: string,
  words: readonly string[],
  here: (directory: string) => Promise<PointReport[]>,
): Promise<PointReport[]> {
  const isVm = existsSync(join(given, 'falcon.json'));
  const { target, host } = isVm
    ? await scheduledTarget(openCluster(given))
    : { target: parseTarget(given), host: null };
  const command = ['falcon', 'points', ...words, target.directory, '--json'];
  if (target.ssh !== null) return reportsThere(target.ssh, startSshAsUser(target.ssh, command));
  return host === null ? here(target.directory) : reportsThere(host, startSsh(host, command));
}

function print(reports: readonly PointReport[], options: Options, output: Output): void {
  if (options.flag('json')) return output.out(JSON.stringify(reports));
  const rows = reports.map(({ at, kind, consistency, bytes, problem }) => [
    at.replace('.000', ''),
    kind ?? '?',
    consistency ?? '?',
    bytes === null ? '?' : formatBytes(bytes),
    problem ?? '-',
  ]);
  for (const line of aligned([['TIME', 'KIND', 'CONSISTENCY', 'SIZE', 'PROBLEM'], ...rows])) output.out(line);
}
