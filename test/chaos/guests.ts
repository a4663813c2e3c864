/** The two VMs that a chaos run can use. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import { repositoryRoot } from '../../src/lib/root.js';
import { files, postgres, redis, type Workload } from './workloads.js';

export interface Guest {
  readonly name: string;
  readonly createdBy: 'init' | 'import';
  /** Builds the image unless it is cached, and returns the arguments of `createdBy`. */
  build(): string[];
  readonly workloads: readonly Workload[];
  /** Where the ext4 file system begins on the disk. */
  readonly fileSystemOffsetBytes: number;
  readonly rebootCommands: readonly string[];
  readonly poweroffCommand: string;
}

function runBuilder(script: string, ...args: string[]): string {
  const path = join(repositoryRoot, script);
  return execFileSync(path, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] }).trim();
}

export const guests: readonly Guest[] = [
  {
    name: 'debian',
    createdBy: 'import',
    // Until its agent answers only the primary's guest runs, so one machine emulates one boot and not three.
    build: () => [runBuilder('cluster/image/build', '--service', 'postgres'), '--ready', 'agent'],
    workloads: [postgres, files('/')],
    fileSystemOffsetBytes: 1024 * 1024,
    rebootCommands: ['reboot', 'reboot -f', 'reboot -f -n'],
    poweroffCommand: 'poweroff',
  },
  {
    name: 'small',
    createdBy: 'init',
    build(): string[] {
      const image = runBuilder('cluster/guest/build', '--service', 'ssh-redis', '--disk');
      return ['--kernel', join(image, 'vmlinux'), '--initrd', join(image, 'initrd'), '--disk', '128M'];
    },
    workloads: [redis, files('/var/lib/service/')],
    fileSystemOffsetBytes: 0,
    rebootCommands: ['reboot -f', 'reboot -f -n'],
    poweroffCommand: 'poweroff -f',
  },
];
