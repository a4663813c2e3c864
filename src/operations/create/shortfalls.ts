/** What would keep a new VM from running on its hosts. Each can be mended before `falcon up`, so none is an error. */
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { mebibyte } from '../../lib/disks.js';
import { formatBytes } from '../../lib/units.js';
import type { Surveyed } from './machines.js';

export function shortfalls(
  vm: QemuVmConfig,
  bridges: readonly string[],
  hosts: readonly Surveyed[],
): string[] {
  const unbridged = hosts.length > 0 && bridges.length === 0;
  const found = hosts[0]?.survey.bridges.join(', ') || 'none';
  return [
    ...(unbridged ? [`without --bridge the VM has no network; bridges on ${hosts[0]?.ssh}: ${found}`] : []),
    ...hosts.flatMap((host) => shortfallsOf(vm, host)),
  ];
}

function shortfallsOf({ memoryMiB, cpus, disks }: QemuVmConfig, { ssh, survey }: Surveyed): string[] {
  const size = (mebibytes: number): string => formatBytes(mebibytes * mebibyte);
  const diskMiB = disks.reduce((sum, { sizeMiB }) => sum + sizeMiB, 0);
  const lines: string[] = [];
  if (memoryMiB > survey.memoryMiB)
    lines.push(`has ${size(survey.memoryMiB)} of memory, and the VM ${size(memoryMiB)}: lower --memory`);
  else if (memoryMiB > survey.sharedMemoryMiB)
    lines.push(
      `has ${size(survey.sharedMemoryMiB)} in /dev/shm for the VM's ${size(memoryMiB)}: enlarge it, or lower --memory`,
    );
  if (cpus > (survey.cpus ?? cpus)) lines.push(`has ${survey.cpus} CPUs, and the VM ${cpus}: lower --cpus`);
  if (diskMiB > (survey.diskMiB ?? diskMiB))
    lines.push(
      `has room for ${size(survey.diskMiB ?? 0)}, and the VM's disks can grow to ${size(diskMiB)}: add space`,
    );
  return lines.map((line) => `${ssh} ${line}`);
}
