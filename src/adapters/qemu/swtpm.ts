/**
 * The TPM of one QEMU process. swtpm runs as a user of its own, under its seccomp filter, and has no socket but the one that
 * QEMU inherits. Its files are scratch in memory: QEMU keeps the state on the VM's disk (src/lib/tpm-state.ts).
 */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { chownSync, existsSync, mkdirSync, rmSync } from 'node:fs';

import { FalconError } from '../../lib/errors.js';

const program = '/usr/bin/swtpm';

/** The child's descriptor of its control channel. */
export const swtpmControlFd = 3;

export function hasSwtpm(): boolean {
  return existsSync(program);
}

/** `directory` is replaced. Errors: QEMU_FAILED, those of the file system. */
export function spawnSwtpm(directory: string, user: number | null): ChildProcess {
  if (!hasSwtpm()) throw new FalconError('QEMU_FAILED', "a TPM needs Debian's package swtpm");
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { mode: 0o700 });
  if (user !== null) chownSync(directory, user, user);
  const identity = user === null ? [] : [`--reuid=${user}`, `--regid=${user}`, '--clear-groups'];
  const words = [
    ...[...identity, '--no-new-privs', '--pdeathsig', 'KILL', '--', program, 'socket', '--tpm2'],
    // That user may not enter the directories above.
    ...['--tpmstate', 'dir=.,mode=0600', '--ctrl', `type=unixio,clientfd=${swtpmControlFd}`],
    ...['--seccomp', 'action=kill'],
  ];
  return spawn('setpriv', words, {
    cwd: directory,
    stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
    detached: true,
  });
}
