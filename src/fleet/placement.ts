/** Where replicas go: to hosts that are well and have room, never two of a VM on one host, and in different racks or zones if there are any. */
import type { FleetState } from './state.js';
import { troubledStates } from './host-states.js';
import { fits, freeMiB, roomsOf } from './room.js';
import type { HostRecord, VmSpec } from './types.js';

type Wish = Pick<VmSpec, 'memoryMiB' | 'needs' | 'spread'>;

/** Guests may be given this host. */
export function isUsable(host: HostRecord): boolean {
  return (
    host.healthy === true &&
    !host.maintained &&
    !troubledStates.includes(host.state) &&
    host.state !== 'Fenced'
  );
}

/**
 * The best host beside those of `members`; null: none is well and has room. Those in the domain of fewest members come first, then those
 * with most room. `cluster`: only hosts of this one.
 */
export function nextHost(
  state: FleetState,
  wish: Wish,
  members: readonly string[],
  except: readonly string[] = [],
  cluster: string | null = null,
): HostRecord | null {
  const domain = ({ zone, rack }: HostRecord): string => (wish.spread === 'zone' ? zone : `${zone}/${rack}`);
  const taken = members.map((name) => state.host(name)).filter((host) => host !== null);
  const crowd = (host: HostRecord): number => taken.filter((other) => domain(other) === domain(host)).length;
  const rooms = roomsOf(state);
  const room = ({ name }: HostRecord): number => freeMiB(rooms.get(name)!);
  const [best] = state.hosts
    .filter((host) => isUsable(host) && !members.includes(host.name) && !except.includes(host.name))
    .filter((host) => fits(rooms.get(host.name)!, wish) && (cluster === null || host.cluster === cluster))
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
