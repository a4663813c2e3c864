/**
 * The TPM of one QEMU process. swtpm runs as a user of its own, under Landlock and its seccomp filter, and listens nowhere: QEMU
 * inherits its control channel. Its file is scratch in memory: QEMU keeps the state on the VM's disk (src/lib/tpm-state.ts).
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';

import { swtpmProgram } from '../../lib/bundled.js';
import { FalconError } from '../../lib/errors.js';
import { type Access, launchCommand } from './confinement.js';
import { SharedFile } from './shared-file.js';

/** The child's descriptor of its control channel. */
export const swtpmControlFd = 3;
/** One file without a name needs no room in /dev/shm. With a directory, swtpm 0.7 also leaks descriptors at each load of a state. */
const stateFd = 4;

/** It inherits all that it uses. */
export const swtpmAccess: Access = {};

export function hasSwtpm(): boolean {
  return existsSync(swtpmProgram);
}

/** It ends when QEMU closes its data channel. Errors: QEMU_FAILED, those of `SharedFile`. */
export function spawnSwtpm(
  user: number | null,
  log: { readonly fd: number; readonly prefix: string },
  isConfined: boolean,
): ChildProcess {
  if (!hasSwtpm()) throw new FalconError('QEMU_FAILED', "a TPM needs Debian's package swtpm");
  const command = [
    ...[swtpmProgram, 'socket', '--tpm2', '--terminate'],
    ...['--log', `prefix=${log.prefix}`],
    ...['--tpmstate', `backend-uri=file:///proc/self/fd/${stateFd}`],
    ...['--ctrl', `type=unixio,clientfd=${swtpmControlFd}`, '--seccomp', 'action=kill'],
  ];
  const [program, words] = launchCommand(command, isConfined ? swtpmAccess : null, user);
  using state = SharedFile.create(user);
  return spawn(program, words, { stdio: ['ignore', 'ignore', log.fd, 'pipe', state.fd], detached: true });
}
