/** The replication bandwidth that a domain's present load would need, for `falcon protect --check`. */
import type { HostLink } from '../../adapters/host/link-speed.js';
import { type DomainLoad, sampleLoad } from '../../adapters/libvirt/domain-load.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { sessionWith } from '../../hosts/sessions.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError } from '../../lib/errors.js';
import { formatBytes, tenths } from '../../lib/units.js';
import type { ClusterSpec } from '../create/create.js';
import { findMachines } from '../create/machines.js';

export interface Member {
  /** null: it runs on this machine, and needs no link. */
  readonly ssh: string | null;
  /** false: a witness. */
  readonly vm: boolean;
  readonly link: HostLink | null;
}

/** The rest is for headers, bursts and resyncs. */
const usableShare = 0.8;

/** A domain that cannot be sampled can still be protected. Errors: HOST_UNREACHABLE. */
export async function estimateCost(
  domain: Pick<Domain, 'run' | 'state'>,
  spec: ClusterSpec,
): Promise<string[]> {
  if ((await domain.state()) !== 'running') return ['load: unknown, since the domain is not running'];
  try {
    return describeCost(await sampleLoad(domain), await membersOf(spec));
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code !== 'LIBVIRT_FAILED') throw error;
    return [`warning: the domain's load is unknown: ${detail}`];
  }
}

async function membersOf(spec: ClusterSpec): Promise<Member[]> {
  if (spec.machines.length === 0)
    return Array.from({ length: spec.nodes }, () => ({ ssh: null, vm: true, link: null }));
  // The plan has printed what the survey finds.
  const { machines } = await findMachines(spec, { out: () => undefined, say: () => undefined });
  return Promise.all(
    machines.map(async ({ ssh, vm, address, bridges }) => ({
      ssh,
      vm,
      link: await sessionWith(ssh).request('link', { address, bridges }, bounds.hostFactsMs),
    })),
  );
}

/** Every backup gets the checkpoints, and with them the input that was written to memory. Any host with a guest may become the primary. */
export function describeCost(
  { memory, disks, received, sent }: DomainLoad,
  members: readonly Member[],
): string[] {
  const rate = (bytes: number): string => `${formatBytes(Math.round(bytes))}/s`;
  const backups = members.filter(({ vm }) => vm).length - 1;
  const total = backups * (memory + disks + received);
  const warnings = members.flatMap(({ ssh, vm, link }) => {
    if (ssh === null || !vm) return [];
    if (link === null) return [`warning: the speed of the replication link of ${ssh} is unknown`];
    const needed = 8 * (total + (link.carriesLan ? sent : 0));
    if (needed <= usableShare * link.bitsPerSecond) return [];
    const has = `${link.nic} has ${bitRate(link.bitsPerSecond)}`;
    return [`warning: ${ssh} would carry ${bitRate(needed)}, and ${has}: expect a slower guest`];
  });
  return [
    `load: ${rate(memory)} of memory changed, ${rate(disks)} written to disks, ${rate(received)} received, ${rate(sent)} sent`,
    `replication: about ${bitRate(8 * (memory + disks + received))} to each backup, ${bitRate(8 * total)} from the primary`,
    ...warnings,
  ];
}

function bitRate(bits: number): string {
  return bits >= 1e9 ? `${tenths(bits / 1e9)} Gb/s` : `${tenths(bits / 1e6)} Mb/s`;
}
