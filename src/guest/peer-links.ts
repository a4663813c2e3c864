/** Finds dead links between other members (`PEER_LINK_DOWN`), from their reports. */
import type { NodeId } from '../consensus/types.js';
import type { GuestReport } from '../wire/engine-mail.js';
import { hasMember } from './in-sync.js';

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
