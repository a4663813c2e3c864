/** Why a member that is alive does not count as a voter or a successor, and how bad that is. */
import type { NodeId } from '../consensus/types.js';
import type { GuestReport, MemberFault } from '../wire/engine-mail.js';
import { hasMember } from './in-sync.js';

/** `PEER_LINK_DOWN` is found by the primary, from the members' reports. */
export type UnreadyCode = MemberFault | 'PEER_LINK_DOWN';

export const unreadyTexts: Readonly<Record<UnreadyCode, string>> = {
  QEMU_HUNG: 'its QEMU does not respond',
  LOG_VOLUME_FAILED: 'the volume of its log completes no writes',
  IMAGE_VOLUME_FAILED: 'a volume of its disk images completes no writes',
  LAN_LINK_DOWN: "its link to the VM's LAN is down",
  IMAGE_VOLUME_FULL: 'a volume of its disk images is full',
  LOG_VOLUME_FULL: 'the volume of its log is full',
  PEER_LINK_DOWN: 'another member does not receive from it',
};

/** `blocked`: its guest cannot run. `cut-off`: clients may not reach it. `full`: it serves until it needs room. */
export const impairments = { none: 0, full: 1, cutOff: 2, blocked: 3 } as const;

const impairmentOfFault: Readonly<Record<MemberFault, number>> = {
  QEMU_HUNG: impairments.blocked,
  LOG_VOLUME_FAILED: impairments.blocked,
  IMAGE_VOLUME_FAILED: impairments.blocked,
  LAN_LINK_DOWN: impairments.cutOff,
  IMAGE_VOLUME_FULL: impairments.full,
  LOG_VOLUME_FULL: impairments.full,
};

export function impairmentOf({ faults }: Pick<GuestReport, 'faults'>): number {
  return Math.max(impairments.none, ...faults.map((fault) => impairmentOfFault[fault]));
}

/** `to` does not receive from `from`. */
export type DeadLink = readonly [from: NodeId, to: NodeId];

/** Between members that the primary itself receives from. */
export function deadLinks(reports: ReadonlyMap<NodeId, Pick<GuestReport, 'reaches'>>): DeadLink[] {
  return [...reports].flatMap(([to, { reaches }]) =>
    [...reports.keys()]
      .filter((from) => from !== to && reaches !== null && !hasMember(reaches, from))
      .map((from): DeadLink => [from, to]),
  );
}

/** The members not to count on, so that all others could elect a primary among themselves. */
export function cutMembers(links: readonly DeadLink[]): NodeId[] {
  if (links.length === 0) return [];
  const share = (node: NodeId): number => links.filter((link) => link.includes(node)).length;
  // Of a single dead link, the sender.
  const worst = links.flat().reduce((one, other) => (share(other) > share(one) ? other : one));
  return [worst, ...cutMembers(links.filter((link) => !link.includes(worst)))];
}
