/**
 * Starts QEMU and swtpm under Landlock, by the launcher in native/confine. They can open only what is listed here.
 *
 * A rule belongs to a file and not to its name, and none can be added later. A running QEMU therefore gets any further file as a
 * descriptor (QMP's `add-fd`), which Landlock does not restrict. docs/concepts/confinement.md has the same lists for operators.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { oneLine } from '../../lib/one-line.js';
import { nativePath } from '../addon/native.js';
import { firmwareArguments, type QemuMachine, uefiCodeFor } from './qemu-arguments.js';

/** Files, or directories with all that is beneath them. Those that do not exist are skipped. */
export interface Access {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  /** Directories in which it may create Unix sockets, and connect to them. */
  readonly listen?: readonly string[];
  readonly connect?: readonly string[];
}

export interface Unconfined {
  readonly cause: 'kernel' | 'launcher' | 'preload' | 'program';
  readonly detail: string;
}

const launcherName = 'falcon-confine';
const dynamicLoader = '/lib64/ld-linux-x86-64.so.2';

/** What every program gets. The package's own libraries are in /usr/lib too. */
const common: Access = {
  read: [
    ...['/usr/lib', '/usr/lib64', '/lib', '/lib64', '/usr/local/lib', '/etc/ld.so.cache'],
    ...['/etc/localtime', '/usr/share/zoneinfo', '/etc/ssl/openssl.cnf', '/proc/sys/crypto'],
    ...['/dev/random', '/dev/urandom'],
  ],
  write: ['/dev/null'],
};

/** What QEMU reads to size its memory and threads, and to learn how KVM is set up. */
const hostSettings = [
  ...['/proc/self', '/proc/sys/vm', '/sys/module', '/sys/kernel/mm/transparent_hugepage'],
  ...['/sys/devices/system/cpu', '/sys/devices/system/node'],
];

type QemuPaths = Omit<QemuMachine, 'netdevs' | 'ramPath' | 'console' | 'readySocket'> & {
  /** All sockets that QEMU makes or connects to at its start. */
  readonly sockets: readonly string[];
  /** The descriptors that it opens again by /proc/self/fd. A memfd needs no rule. */
  readonly reopened: readonly number[];
};

/** Errors: those of the file system. */
export function qemuAccess(vm: QemuPaths): Access {
  const { hardware, uefiVariables, mediaDirectory = '' } = vm;
  const media = [hardware?.uefiCode, vm.rescue, ...(hardware?.cdroms ?? []).map(({ image }) => image)];
  const directories = [...new Set(vm.sockets.map((path) => dirname(path)))];
  return {
    read: [
      ...hostSettings,
      join(dirname(vm.binary), 'share'),
      ...[vm.kernel, vm.initrd].filter((path) => path !== null),
      ...media.flatMap((name) => (name == null ? [] : [join(mediaDirectory, name)])),
      ...(uefiVariables === undefined || hardware?.uefiCode !== undefined
        ? []
        : [uefiCodeFor(uefiVariables)]),
    ],
    write: [
      ...vm.disks.map(({ path }) => path),
      ...(uefiVariables === undefined ? [] : [uefiVariables]),
      ...vm.reopened.map((fd) => `/proc/self/fd/${fd}`),
      ...(vm.accelerator === 'kvm' ? ['/dev/kvm', '/proc/self/clear_refs'] : []),
    ],
    listen: directories,
    // A backup and falcon unprotect listen in /dev/shm, in a directory of their own.
    connect: [...directories, '/dev/shm'],
  };
}

/** The command line that runs `command` with no_new_privs, and as `user` unless that is null. `access` null: without Landlock. */
export function launchCommand(
  command: readonly string[],
  access: Access | null,
  user: number | null = null,
): [program: string, words: string[]] {
  const launcher = nativePath(launcherName);
  // A downgrade of the package removes the launcher under a running daemon.
  if (access === null || !existsSync(launcher)) {
    const identity = user === null ? [] : [`--reuid=${user}`, `--regid=${user}`, '--clear-groups'];
    return ['setpriv', [...identity, '--no-new-privs', '--', ...command]];
  }
  const rules = [{ execute: [command[0]!, dynamicLoader] }, common, access].flatMap((part) =>
    Object.entries<readonly string[]>({ ...part }).flatMap(([right, paths]) =>
      paths.flatMap((path) => [`--${right}`, path]),
    ),
  );
  return [launcher, [...(user === null ? [] : ['--user', String(user)]), ...rules, '--', ...command]];
}

/**
 * Tries to run this QEMU confined. null: that works. Otherwise the VM has to run unconfined, because the
 * kernel cannot confine it or because the files that it needs are unknown. `binary` null: none has been built
 * yet, and only the host is tried.
 */
export function whyUnconfined(binary: string | null): Unconfined | null {
  const launcher = nativePath(launcherName);
  if (!existsSync(launcher)) return { cause: 'launcher', detail: `there is no ${launcher}` };
  const [program, words] = launchCommand([binary ?? '/bin/true', '--version'], {});
  const { status, stderr, error } = spawnSync(program, words, {
    encoding: 'utf8',
    stdio: ['ignore', 'ignore', 'pipe'],
    timeout: bounds.confinementProbeMs,
  });
  if (status !== 0) {
    const detail = oneLine((error?.message ?? stderr).trim()).replace(`${launcherName}: `, '');
    if (detail.startsWith('Landlock')) return { cause: 'kernel', detail };
    return { cause: 'program', detail: `${binary ?? program} does not run under Landlock: ${detail}` };
  }
  if (binary !== null && firmwareArguments(binary).length === 0)
    return { cause: 'program', detail: `${binary} has no firmware beside it` };
  if ((process.env['LD_PRELOAD'] ?? '') !== '')
    return { cause: 'preload', detail: 'LD_PRELOAD names a library, which may need any file' };
  return null;
}
