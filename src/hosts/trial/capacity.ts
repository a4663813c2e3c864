/** Whether a host has the memory, the CPUs and the room for a VM. It has the only rule for memory. */
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { mebibyte } from '../../lib/disks.js';
import { asFindings, type Finding, type Judged } from '../../lib/finding.js';
import { formatBytes } from '../../lib/units.js';
import { isLoopback } from '../../lib/loopback.js';
import type { Needs } from './needs.js';
import type { Start } from './start-steps.js';

export interface Capacity {
  readonly memoryBytes: number;
  readonly availableBytes: number;
  /** The memory that this VM's guests on the host have now. */
  readonly heldBytes: number;
  readonly cpus: number;
  /** Free where the VM's disks are, with what they have taken already. Infinity: unknown. */
  readonly diskBytes: number;
}

/** The nodes whose guests run on the host of `node`. */
export function guestsBeside({ nodes }: ClusterConfig, node: NodeConfig): NodeConfig[] {
  const isBeside = ({ ssh, netns, address }: NodeConfig): boolean =>
    node.ssh === null && ssh === null && (netns !== null || isLoopback(address) || address === node.address);
  return nodes.filter((one) => one.vm && (one.name === node.name || isBeside(one)));
}

/** Lists only what is short. */
export function judgeCapacity(
  { config, node, isNew }: Pick<Start, 'config' | 'node' | 'isNew'>,
  needs: Needs,
  capacity: Capacity,
): Finding[] {
  const { vm } = config;
  if (vm.kind !== 'qemu') return [];
  const guests = guestsBeside(config, node).length;
  const memory = judgeMemory(guests * vm.memoryMiB * mebibyte, needs, capacity);
  if (!node.vm) return asFindings({ ...(memory && { memory }) });
  const dataBytes = (isNew ? guests : 1) * (needs.dataBytes ?? 0);
  const fullBytes = vm.disks.reduce((sum, { sizeMiB }) => sum + sizeMiB * mebibyte, 0);
  const room = judgeRoom(dataBytes, node.storage === undefined ? 0 : fullBytes, capacity);
  const { cpus } = capacity;
  return asFindings({
    ...(memory && { memory }),
    ...(vm.cpus > cpus && {
      vcpus: [
        'warning',
        `the host has ${cpus} CPUs, and the VM ${vm.cpus}`,
        'give the VM fewer',
        { subject: String(vm.cpus) },
      ],
    }),
    ...(room && { 'disk-space': room }),
  });
}

/** The guests must fit into the host's memory, and what a command adds to them must be available. */
function judgeMemory(
  guestsBytes: number,
  { memory = false, spareMiB = 0 }: Needs,
  { memoryBytes, availableBytes, heldBytes }: Capacity,
): Judged | null {
  const more = { subject: `${guestsBytes / mebibyte} MiB` };
  if (guestsBytes > memoryBytes) {
    const found = `the host has ${formatBytes(memoryBytes)}, and the VM ${formatBytes(guestsBytes)}`;
    return ['bad', found, 'give the VM less, or use another host', more];
  }
  const neededBytes = guestsBytes - heldBytes + spareMiB * mebibyte;
  if (!memory || neededBytes <= availableBytes) return null;
  const found = `${formatBytes(availableBytes)} are available, and ${formatBytes(neededBytes)} needed`;
  return ['bad', found, 'free some memory there', more];
}

function judgeRoom(dataBytes: number, fullBytes: number, { diskBytes }: Capacity): Judged | null {
  if (Math.max(dataBytes, fullBytes) <= diskBytes) return null;
  const free = `${formatBytes(diskBytes)} are free`;
  if (dataBytes <= diskBytes) {
    const found = `${free}, and the disks can grow to ${formatBytes(fullBytes)}`;
    return ['warning', found, 'add space', { subject: `${fullBytes / mebibyte} MiB` }];
  }
  const found = `${free}, and ${formatBytes(dataBytes)} of data would be copied`;
  return ['bad', found, 'add space, or name another file system with --storage'];
}
