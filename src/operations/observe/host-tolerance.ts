/** The primary's verdict counts members. This counts the hosts that they are on. */
import type { StatusRow } from '../../api/admin/status.js';
import { isOnOneMachine } from '../../api/config/one-machine.js';
import type { ClusterConfig } from '../../api/config/config.js';
import type { Verdict } from '../../guest/verdict.js';
import { type Placed, sharedHosts, shareKernel } from '../../lib/host-id.js';
import { answered } from '../replicas.js';

export interface HostTolerance {
  /** Host failures that the VM tolerates now, and when all members are healthy. */
  readonly tolerated: number;
  readonly designed: number;
  /** One machine holds all members, as their owner has chosen. */
  readonly isTrial: boolean;
  /** Outside a trial, the members of each host that has several. */
  readonly shared: readonly (readonly string[])[];
}

export function hostTolerance(
  config: ClusterConfig,
  rows: readonly StatusRow[],
  { tolerated, designed }: Pick<Verdict<string>, 'tolerated' | 'designed'>,
): HostTolerance {
  const members = placesOf(rows);
  const shared = sharedHosts(members);
  if (isOnOneMachine(config) || (shareKernel(members) && shared.length === 0))
    return { tolerated: 0, designed: 0, isTrial: true, shared: [] };
  const inHosts = (failures: number): number => hostsHolding(failures, shared);
  return { tolerated: inHosts(tolerated), designed: inHosts(designed), isTrial: false, shared };
}

export function placesOf(rows: readonly StatusRow[]): Placed[] {
  return answered(rows).map(({ node, hostId }) => ({ name: node, hostId }));
}

/** The most hosts that together hold no more than `members`, whichever they are. */
function hostsHolding(members: number, shared: HostTolerance['shared']): number {
  let hosts = 0;
  for (let left = members; (left -= shared[hosts]?.length ?? 1) >= 0;) hosts++;
  return hosts;
}
