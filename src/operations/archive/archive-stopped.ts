/** Which replica has the newest disks of a VM that is off. */
import { nodesById } from '../../api/config/membership.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { StatusRow } from '../../api/admin/status.js';
import { majorityOf } from '../../guest/protection.js';
import type { NotedDisks } from '../../hosts/host.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { readStandby } from '../observe/standby.js';
import { answered, primaryOf, refuseSilence } from '../replicas.js';

/** It is powered off, or no replica responds. */
export function mayBeStopped(rows: readonly StatusRow[]): boolean {
  const primary = primaryOf(rows);
  return primary === null ? answered(rows).length === 0 : verdictOf(primary).outage === 'stopped';
}

/** The member that served last (src/guest/disk-origin.ts), or a standby's with the newest point. Errors: BACKUP_REFUSED, those of refuseSilence. */
export async function newestDisks(place: OpenCluster, rows: readonly StatusRow[]): Promise<string> {
  const standby = answered(rows).length === 0 ? await readStandby(place, rows) : null;
  const holder = standby?.hosts.find(({ pointAt }) => pointAt !== null && pointAt === standby.pointAt);
  if (holder !== undefined) return holder.node;
  const notes = new Map<string, NotedDisks>();
  await Promise.allSettled(
    place.config.nodes.map(async ({ name }) => notes.set(name, await place.host(name).disks())),
  );
  const all = [...notes.values()];
  // A primary knows what a majority has noted. Without one, a majority that is stopped proves that the VM is.
  const isKnown =
    primaryOf(rows) === null
      ? all.filter(({ running }) => !running).length >= majorityOf(place.config.nodes.length)
      : notes.has(primaryOf(rows)!.node);
  if (!isKnown) refuseSilence(place, rows);
  const [last] = isKnown ? all.sort((a, b) => b.servedView - a.servedView || b.count - a.count) : [];
  if (last === undefined) throw refusal('the hosts do not tell which disks are the newest');
  const whole = [...notes].filter(([, { content }]) => content === 'whole').map(([name]) => name);
  if (last.servedView === 0 && whole.length === 1) return whole[0]!;
  if (last.servedView === 0) throw refusal('it has never run, and no single host has its disks');
  const server = nodesById(place.config)[last.server]?.name ?? 'a former member';
  if (whole.includes(server)) return server;
  throw refusal(
    `${server} had its newest disks, and ${notes.has(server) ? 'they have changed since' : 'does not respond'}`,
  );
}

function refusal(why: string): FalconError {
  return new FalconError(
    'BACKUP_REFUSED',
    `the VM is stopped: ${why}; --node NODE --stopped reads a replica's disks as they are`,
  );
}
