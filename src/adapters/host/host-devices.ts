/**
 * The devices that a replica depends on, by the names that the kernel logs. sysfs leads from a volume or a bridge down to disks and NICs, and
 * the path of each of those names its controller and the PCIe ports above it.
 */
import { existsSync, realpathSync, statfsSync, statSync } from 'node:fs';
import { basename, dirname, join, relative } from 'node:path';

import { namesIn, orNull, readTrimmed } from '../../lib/optional-file.js';

export interface UsedDevices {
  /** Block devices, as MAJOR:MINOR. One that sysfs does not list (btrfs, ZFS) stands for every fixed disk. */
  readonly volumes: readonly string[];
  readonly interfaces: readonly string[];
  readonly rdma: string | null;
}

/** From statfs(2). */
const diskless = { tmpfs: 0x01021994, nfs: 0x6969, ceph: 0x00c36400, cifs: 0xff534d42, smb2: 0xfe534d42 };

/** The volumes that hold these files, or that they are. Call it once: it blocks while network storage hangs. */
export function volumesOf(paths: readonly string[]): string[] {
  return paths
    .filter((path) => existsSync(path))
    .flatMap((path) => {
      const status = statSync(path, { bigint: true });
      if (status.isBlockDevice()) return [deviceNumber(status.rdev)];
      return Object.values(diskless).includes(statfsSync(path).type) ? [] : [deviceNumber(status.dev)];
    });
}

/** MAJOR:MINOR, as sysfs names it. */
export function deviceNumber(device: bigint): string {
  return `${(device >> 8n) & 0xfffn}:${(device & 0xffn) | ((device >> 12n) & 0xfff00n)}`;
}

export function deviceNames({ volumes, interfaces, rdma }: UsedDevices, sysfs = '/sys'): Set<string> {
  const found = new Set<string>();
  const visit = (link: string): void => {
    const path = orNull(() => realpathSync(link));
    if (path === null || found.has(path)) return;
    found.add(path);
    lowerDevices(path, sysfs).forEach(visit);
  };
  for (const volume of volumes) {
    const link = join(sysfs, 'dev/block', volume);
    (existsSync(link) ? [link] : fixedDisks(sysfs)).forEach(visit);
  }
  for (const name of interfaces) {
    visit(join(sysfs, 'class/net', name));
    // A tap reaches the LAN through its bridge.
    visit(join(sysfs, 'class/net', name, 'master'));
  }
  if (rdma !== null) visit(join(sysfs, 'class/infiniband', rdma));
  return new Set([...found].flatMap((path) => relative(sysfs, path).split('/')));
}

function lowerDevices(path: string, sysfs: string): string[] {
  const parent = dirname(path);
  if (existsSync(join(path, 'partition'))) return [parent];
  if (existsSync(join(path, 'loop'))) return fixedDisks(sysfs);
  if (basename(parent).startsWith('nvme-subsys')) return entries(parent, /^nvme\d+$/);
  return [...entries(join(path, 'slaves')), ...entries(path, /^lower_/), join(path, 'device/physfn')];
}

function fixedDisks(sysfs: string): string[] {
  const isFixed = (disk: string): boolean => readTrimmed(join(disk, 'removable')) === '0';
  return entries(join(sysfs, 'block')).filter((disk) => existsSync(join(disk, 'device')) && isFixed(disk));
}

function entries(directory: string, pattern = /^/): string[] {
  const names = namesIn(directory);
  return names.filter((name) => pattern.test(name)).map((name) => join(directory, name));
}
