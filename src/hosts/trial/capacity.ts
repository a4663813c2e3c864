/** Whether a host has the memory, the CPUs and the room for a VM. */
import { mebibyte } from '../../lib/disks.js';
import type { Finding } from '../../lib/finding.js';
import { formatBytes } from '../../lib/units.js';
import type { Needs } from '../host.js';
import type { Start } from './start-steps.js';

export interface Capacity {
  readonly memoryBytes: number;
  readonly availableBytes: number;
  readonly cpus: number;
  /** Free where the VM's disks are, with what they have taken already. Infinity: unknown. */
  readonly diskBytes: number;
}

/** The findings that come from these figures, and not from a trial. */
export const capacityTopics = ['memory', 'vCPUs', 'room for disks'] as const;

/** Lists only what is short. */
export function judgeCapacity(
  { config: { vm, nodes }, node, isNew }: Pick<Start, 'config' | 'node' | 'isNew'>,
  needs: Needs,
  { memoryBytes, availableBytes, cpus, diskBytes }: Capacity,
): Finding[] {
  if (vm.kind !== 'qemu' || !node.vm) return [];
  const guests = isNew && node.ssh === null ? nodes.filter((one) => one.vm).length : 1;
  const guestBytes = vm.memoryMiB * mebibyte;
  const fullBytes = vm.disks.reduce((sum, { sizeMiB }) => sum + sizeMiB * mebibyte, 0);
  const findings: Finding[] = [];
  const add = (
    what: (typeof capacityTopics)[number],
    state: Finding['state'],
    found: string,
    remedy: string,
  ): void => void findings.push({ what, state, found, remedy });
  if (guestBytes > memoryBytes) {
    const found = `the host has ${formatBytes(memoryBytes)}, and the VM ${formatBytes(guestBytes)}`;
    add('memory', 'bad', found, 'give the VM less, or use another host');
  } else if (needs.memory && guests * guestBytes > availableBytes) {
    const found = `${formatBytes(availableBytes)} are available, and ${formatBytes(guests * guestBytes)} needed`;
    add('memory', 'bad', found, 'free some memory there');
  }
  if (vm.cpus > cpus)
    add('vCPUs', 'warning', `the host has ${cpus} CPUs, and the VM ${vm.cpus}`, 'give the VM fewer');
  if (!Number.isFinite(diskBytes)) return findings;
  const free = `${formatBytes(diskBytes)} are free`;
  if (guests * needs.dataBytes > diskBytes) {
    const found = `${free}, and ${formatBytes(guests * needs.dataBytes)} of data would be copied`;
    add('room for disks', 'bad', found, 'add space, or name another file system with --storage');
  } else if (node.storage !== undefined && fullBytes > diskBytes)
    add(
      'room for disks',
      'warning',
      `${free}, and the disks can grow to ${formatBytes(fullBytes)}`,
      'add space',
    );
  return findings;
}
