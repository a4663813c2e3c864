/** What hosts have left for further replicas. Hosts and VMs that an earlier release added count by memory alone. */
import type { FleetState } from './state.js';
import type { Needs, VmSpec } from './types.js';

export interface Room {
  /** Before `reserveMiB`. */
  memoryMiB: number;
  /** Kept free for one resync at a time, of any of its VMs. */
  reserveMiB: number;
  vcpus: number;
  /** The most that one VM may have. */
  readonly cpus: number;
  diskMiB: number;
}

export type Demand = Pick<VmSpec, 'memoryMiB' | 'needs'>;

const noNeeds: Needs = { stagingMiB: 0, resyncMiB: 0, cpus: 0, diskMiB: 0 };

/** By host. A replica that is on its way to a host counts as there. */
export function roomsOf(state: FleetState): Map<string, Room> {
  const rooms = new Map<string, Room>();
  for (const { name, memoryMiB, capacity } of state.hosts) {
    const { vcpus = Infinity, cpus = Infinity, diskMiB = Infinity } = capacity ?? {};
    rooms.set(name, { memoryMiB, reserveMiB: 0, vcpus, cpus, diskMiB });
  }
  for (const { members, action, memoryMiB, needs = noNeeds } of state.vms) {
    const hosts = new Set(members.map(({ host }) => host));
    if (action !== null) hosts.add(action.to);
    for (const host of hosts) {
      const room = rooms.get(host);
      if (room === undefined) continue;
      room.memoryMiB -= memoryMiB + needs.stagingMiB;
      room.reserveMiB = Math.max(room.reserveMiB, needs.resyncMiB);
      room.vcpus -= needs.cpus;
      room.diskMiB -= needs.diskMiB;
    }
  }
  return rooms;
}

export function freeMiB({ memoryMiB, reserveMiB }: Room): number {
  return memoryMiB - reserveMiB;
}

export function fits(room: Room, { memoryMiB, needs = noNeeds }: Demand): boolean {
  const reserveMiB = Math.max(room.reserveMiB, needs.resyncMiB);
  return (
    memoryMiB + needs.stagingMiB + reserveMiB <= room.memoryMiB &&
    needs.cpus <= Math.min(room.vcpus, room.cpus) &&
    needs.diskMiB <= room.diskMiB
  );
}

export function demandText({ memoryMiB, needs }: Demand): string {
  if (needs === undefined) return `${memoryMiB} MiB`;
  const { stagingMiB, resyncMiB, cpus, diskMiB } = needs;
  const vcpus = `${cpus} ${cpus === 1 ? 'vCPU' : 'vCPUs'}`;
  return `${memoryMiB + stagingMiB + resyncMiB} MiB of memory with staging, ${vcpus} and ${diskMiB} MiB of disk`;
}
