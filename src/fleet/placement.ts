/** Where replicas go: to hosts that are well and have room, never two of a VM on one host, and in different racks or zones if there are any. */
import type { FleetState } from './state.js';
import { troubledStates } from './host-states.js';
import type { HostRecord, VmSpec } from './types.js';

type Wish = Pick<VmSpec, 'memoryMiB' | 'spread'>;

/** Guests may be given this host. */
export function isUsable(host: HostRecord): boolean {
  return (
    host.healthy === true &&
    !host.maintained &&
    !troubledStates.includes(host.state) &&
    host.state !== 'Fenced'
  );
}

/** By host, memory for further guests in MiB. What is on its way to a host counts as there. */
export function roomsOf(state: FleetState): Map<string, number> {
  const rooms = new Map(state.hosts.map(({ name, memoryMiB }) => [name, memoryMiB]));
  for (const { members, action, memoryMiB } of state.vms) {
    const hosts = new Set(members.map(({ host }) => host));
    if (action !== null) hosts.add(action.to);
    for (const host of hosts) rooms.set(host, (rooms.get(host) ?? 0) - memoryMiB);
  }
  return rooms;
}

/**
 * The best host beside those of `members`; null: none is well and has room. Those in the domain of fewest members come first, then those
 * with most room. `cluster`: only hosts of this one.
 */
export function nextHost(
  state: FleetState,
  { memoryMiB, spread }: Wish,
  members: readonly string[],
  except: readonly string[] = [],
  cluster: string | null = null,
): HostRecord | null {
  const domain = ({ zone, rack }: HostRecord): string => (spread === 'zone' ? zone : `${zone}/${rack}`);
  const taken = members.map((name) => state.host(name)).filter((host) => host !== null);
  const crowd = (host: HostRecord): number => taken.filter((other) => domain(other) === domain(host)).length;
  const rooms = roomsOf(state);
  const room = ({ name }: HostRecord): number => rooms.get(name) ?? 0;
  const [best] = state.hosts
    .filter((host) => isUsable(host) && !members.includes(host.name) && !except.includes(host.name))
    .filter((host) => room(host) >= memoryMiB && (cluster === null || host.cluster === cluster))
    .sort((a, b) => crowd(a) - crowd(b) || room(b) - room(a) || (a.name < b.name ? -1 : 1));
  return best ?? null;
}

/** Hosts for all replicas of a new VM; null: there are not enough. */
export function placeVm(
  state: FleetState,
  wish: Wish,
  replicas: number,
  except: readonly string[] = [],
): string[] | null {
  const hosts: string[] = [];
  while (hosts.length < replicas) {
    const next = nextHost(state, wish, hosts, except);
    if (next === null) return null;
    hosts.push(next.name);
  }
  return hosts;
}
