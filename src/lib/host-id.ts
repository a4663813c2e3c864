/**
 * Distinguishes hosts, whatever their names and addresses.
 *
 * Clones share /etc/machine-id, and often the ssh host keys, but each running kernel draws a boot id of its own. A trial
 * has its hosts in network namespaces of one kernel. Containers count as a trial, because the unit's sandbox hides their ids.
 */
import { statSync } from 'node:fs';

import { bootId } from './boot-id.js';
import { listed } from './names.js';

/** It changes with each boot, so it is compared and never stored. */
export interface HostId {
  readonly boot: string;
  /** The inode of the network namespace. */
  readonly network: number;
}

export interface Placed {
  readonly name: string;
  /** Absent: it is unknown, as for release 0.4.0. */
  readonly hostId?: HostId | undefined;
}

let own: HostId | undefined;

export function thisHostId(): HostId {
  return (own ??= { boot: bootId(), network: statSync('/proc/self/ns/net').ino });
}

/** Whether several ids are known, and all are of one kernel. */
export function shareKernel(members: readonly Placed[]): boolean {
  const boots = members.flatMap(({ hostId }) => hostId?.boot ?? []);
  return boots.length > 1 && new Set(boots).size === 1;
}

/** The names on each host that has several, the longest list first. Namespaces count as hosts only if all are on one kernel. */
export function sharedHosts(members: readonly Placed[]): string[][] {
  const isTrial = shareKernel(members);
  const known = members.flatMap(({ name, hostId }) => (hostId === undefined ? [] : [{ name, ...hostId }]));
  return [...Map.groupBy(known, ({ boot, network }) => (isTrial ? network : boot)).values()]
    .filter((group) => group.length > 1)
    .map((group) => group.map(({ name }) => name))
    .sort((a, b) => b.length - a.length);
}

export function sharedHostsText(groups: readonly (readonly string[])[]): string {
  return groups.map((names) => `${listed(names)} are on the same host`).join('; ');
}
