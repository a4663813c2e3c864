/** Finds dead links between other members (`PEER_LINK_DOWN`), from their reports. */
import type { NodeId } from '../consensus/types.js';
import type { GuestReport } from '../wire/engine-mail.js';
import { hasMember } from './in-sync.js';

/** `to` does not receive from `from`. */
export type DeadLink = readonly [from: NodeId, to: NodeId];

/** Returns the dead links among the members in `reports`, which are those that the primary receives from. */
export function deadLinks(reports: ReadonlyMap<NodeId, Pick<GuestReport, 'reaches'>>): DeadLink[] {
  return [...reports].flatMap(([to, { reaches }]) =>
    [...reports.keys()]
      .filter((from) => from !== to && reaches !== null && !hasMember(reaches, from))
      .map((from): DeadLink => [from, to]),
  );
}

/**
 * Returns members to leave out, so that the rest have no dead link and could elect a primary among
 * themselves. The member with the most dead links is left out first.
 */
export function cutMembers(links: readonly DeadLink[]): NodeId[] {
  if (links.length === 0) return [];
  const deadLinksOf = (node: NodeId): number => links.filter((link) => link.includes(node)).length;
  // A tie goes to the first member. For a single dead link, that is the sender.
  const worst = links.flat().reduce((one, other) => (deadLinksOf(other) > deadLinksOf(one) ? other : one));
  return [worst, ...cutMembers(links.filter((link) => !link.includes(worst)))];
}
