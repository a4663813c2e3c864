/** What a guest is started from: the files that the configuration names, or those that are built here. */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { type DomainMachine, qxlBytesOf } from '../../lib/domain.js';
import { needsNewerQemu, qemuSeries } from '../../lib/machine-types.js';
import { says } from '../../lib/processes.js';
import { repositoryRoot } from '../../lib/root.js';

export interface GuestFiles {
  readonly binary: string;
  /** null: the guest boots from its first disk. */
  readonly kernel: string | null;
  readonly initrd: string | null;
}

export interface KernelFiles extends GuestFiles {
  readonly kernel: string;
  readonly initrd: string;
}

/** What decides which QEMU a VM runs on. */
export interface QemuNeeds {
  /** null: one of Falcon's own. */
  readonly qemu: string | null;
  readonly domain?: Partial<Pick<DomainMachine, 'machineType' | 'devices'>> | undefined;
}

/** Paths; null: what is built here. */
export interface NamedFiles extends QemuNeeds {
  readonly firmware: 'kernel' | 'bios' | 'uefi';
  readonly kernel: string | null;
  readonly initrd: string | null;
  /** A guest with disks keeps its data there. */
  readonly disks: readonly unknown[];
}

/** Builds what is missing, which takes minutes. `aloud`: shows the build's output. */
export function guestFiles(vm: NamedFiles, aloud = false): GuestFiles {
  return vm.firmware !== 'kernel'
    ? { binary: binaryOf(vm, aloud), kernel: null, initrd: null }
    : kernelFiles(vm, aloud);
}

/** A kernel that this machine can try, whatever the VM boots from. */
export function kernelFiles(vm: NamedFiles, aloud = false): KernelFiles {
  const image =
    vm.kernel === null || vm.initrd === null
      ? built(
          aloud,
          'cluster/guest/build',
          ...(vm.firmware === 'kernel' && vm.disks.length > 0 ? ['--disk'] : []),
        )
      : '';
  return {
    binary: binaryOf(vm, aloud),
    kernel: vm.kernel ?? join(image, 'vmlinux'),
    initrd: vm.initrd ?? join(image, 'initrd'),
  };
}

export function binaryOf(vm: QemuNeeds, aloud: boolean): string {
  return vm.qemu ?? built(aloud, 'cluster/qemu/build', '--cached', ...buildOptionsOf(vm));
}

/** As `binaryOf`, but it builds nothing. null: Falcon's own is not built yet. */
export function builtBinaryOf(vm: QemuNeeds): string | null {
  return (
    vm.qemu ?? (says(join(repositoryRoot, 'cluster/qemu/build'), '--find', ...buildOptionsOf(vm)) || null)
  );
}

/** The options of cluster/qemu/build for the build that has the VM's machine type and display. */
export function buildOptionsOf({ domain }: Pick<QemuNeeds, 'domain'>): string[] {
  const { machineType = '', devices = [] } = domain ?? {};
  return [
    ...(needsNewerQemu(machineType) ? ['--series', qemuSeries.newer] : []),
    ...(qxlBytesOf({ devices }) > 0 ? ['--spice'] : []),
  ];
}

export function selftestKernel(): string {
  return built(true, 'cluster/selftest/build');
}

/** Runs a build script, and returns the path that it prints. */
function built(aloud: boolean, script: string, ...args: string[]): string {
  return execFileSync(join(repositoryRoot, script), args, {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', aloud ? 'inherit' : 'ignore'],
  }).trim();
}

const defaultAppend = 'console=ttyS0 quiet panic=-1 oops=panic net.ifnames=0 ipv6.disable=1';

/** The kernel arguments from the manifest.json beside the image, or the defaults. */
function baseAppend(kernel: string): string {
  const manifest = join(dirname(kernel), 'manifest.json');
  if (!existsSync(manifest)) return defaultAppend;
  const { append } = JSON.parse(readFileSync(manifest, 'utf8')) as { append?: unknown };
  return typeof append === 'string' ? append : defaultAppend;
}

/** `own`: the VM's `append`. */
export function kernelAppend(kernel: string, own: string): string {
  return [baseAppend(kernel), own].filter((part) => part !== '').join(' ');
}
