/** The fleet as tables for people. */
import type { FleetEvent, FleetHost, FleetVm } from '../api/admin/fleet.js';
import { listed } from '../lib/names.js';
import { formatDuration } from '../lib/units.js';
import { aligned } from './columns.js';

export function hostTable(hosts: readonly FleetHost[]): string[] {
  return aligned([
    ['HOST', 'STATE', 'FOR', 'HEALTH', 'VMS', 'ROOM', 'WHY', 'NEXT'],
    ...hosts.map((host) => [
      host.name,
      host.maintained ? `${host.state} (maintenance)` : host.state,
      formatDuration(host.forMs),
      host.healthy === null ? 'not asked' : host.healthy ? 'answers' : 'silent',
      String(host.vms.length),
      roomText(host),
      host.why,
      host.next,
    ]),
  ]);
}

function roomText({ roomMiB, room }: FleetHost): string {
  if (room === undefined) return `${roomMiB} MiB`;
  return `${roomMiB} MiB, ${room.vcpus} vCPUs, ${Math.floor(room.diskMiB / 1024)} GiB disk`;
}

export function vmTable(vms: readonly FleetVm[]): string[] {
  return aligned([
    ['VM', 'REPLICAS', 'PROTECTION'],
    ...vms.map((vm) => [
      vm.name,
      vm.members.map(({ host, state }) => `${host} ${state}`).join(', '),
      protection(vm),
    ]),
  ]);
}

function protection({ members, moving, lacks }: FleetVm): string {
  if (lacks !== null) return lacks;
  if (moving !== null && moving.from === moving.host)
    return `${moving.node} is started on ${moving.host} again`;
  if (moving !== null) return `${moving.node} goes from ${moving.from} to ${moving.host}`;
  const away = members.filter(({ state }) => state === 'away').map(({ host }) => host);
  if (away.length > 0) return `no report from its replica on ${listed(away)}`;
  if (members.some(({ state }) => state === 'stopped')) return 'stopped';
  return members.some(({ state }) => state === 'filling') ? 'initial sync in progress' : 'full';
}

export function fleetEventTable(events: readonly FleetEvent[]): string[] {
  return aligned([
    ['AT', 'ENTRY', 'OF', 'WHAT'],
    ...events.map(({ at, view, op, subject, name, text }) => [
      at,
      `${view}.${op}`,
      `${subject} ${name}`,
      text,
    ]),
  ]);
}
