/** For tests of incremental backups. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { assert } from '../../src/lib/assert.js';
import { mebibyte } from '../../src/lib/disks.js';
import { repositoryRoot } from '../../src/lib/root.js';
import type { PointReport } from '../../src/operations/archive/point-list.js';
import { temporaryDirectory } from './directory.js';
import { falcon } from './live-cluster.js';

export interface Made {
  /** Its first image. */
  readonly file: string;
  readonly kind: string;
  readonly readMiB: number;
  readonly line: string;
}

const unitBytes: Readonly<Record<string, number>> = {
  bytes: 1,
  KiB: 1024,
  MiB: mebibyte,
  GiB: 1024 * mebibyte,
};

/** Runs `falcon backup`, which has to succeed. */
export async function makePoint(...args: string[]): Promise<Made> {
  const { out, err } = await falcon('backup', ...args);
  const [line, file = '', kind = '', count, unit = ''] =
    /(\/\S+): (\w+) backup, .*, ([\d.]+) (\w+) read from.*/.exec(out) ?? [];
  assert(line !== undefined, `falcon backup ${args.join(' ')}: ${out}${err}`);
  return { file, kind, readMiB: (Number(count) * unitBytes[unit]!) / mebibyte, line };
}

export async function pointsOf(where: string): Promise<PointReport[]> {
  return JSON.parse((await falcon('points', 'list', where, '--json')).out) as PointReport[];
}

/** Whether a qcow2 chain shows what a raw image holds. */
export function shows(chain: string, raw: string): boolean {
  const args = ['compare', '--force-share', '-f', 'qcow2', '-F', 'raw', chain, raw];
  try {
    execFileSync('qemu-img', args, { stdio: 'ignore' });
    return true;
  } catch {
    return false;
  }
}

/**
 * Sets FALCON_SSH to a program that runs its command on this machine, unless the returned file exists. `login`: the shell line that
 * stands for sshd, which has the command in SSH_ORIGINAL_COMMAND.
 */
export function sshToHere(
  t: Parameters<typeof temporaryDirectory>[0],
  login = 'exec sh -c "$SSH_ORIGINAL_COMMAND"',
): string {
  const folder = temporaryDirectory(t);
  const script = (name: string, body: string): void =>
    writeFileSync(join(folder, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  script('falcon', `exec "${process.execPath}" "${repositoryRoot}/dist/src/cli/main.js" "$@"`);
  script(
    'ssh',
    `[ ! -e "${folder}/away" ] || { echo "No route to host" >&2; exit 255; }
for command; do :; done
printf Welcome
export PATH="${folder}:$PATH" SSH_ORIGINAL_COMMAND="$command"
${login}`,
  );
  process.env['FALCON_SSH'] = join(folder, 'ssh');
  t.teardown(() => void delete process.env['FALCON_SSH']);
  return join(folder, 'away');
}
