/** Applies a membership change (membership.ts) to the core. */
import { assert } from '../lib/assert.js';
import { onStaleView } from './recv-view-state.js';
import { loseElection } from './recv-vote.js';
import { armElection, dropCandidacy, seat, type State } from './state.js';
import type { Event } from './types.js';

export function onMembers(s: State, { seats, view, recovered }: Extract<Event, { type: 'members' }>): void {
  // A deposed primary must not count its old acknowledgements by a later primary's membership.
  onStaleView(s, { type: 'stale-view', currentView: view });
  // Votes are never carried over from one membership to another.
  if (s.candidacy !== null) loseElection(s, 'the membership has changed');
  dropCandidacy(s);
  seat(s, seats);
  assert(s.role !== 'primary' || s.isVoter(s.options.self), 'a primary is a voter');
  for (const peer of s.peers.values()) peer.outdated = true;
  if (!recovered || !s.hard.recovering) return;
  // No member remains to fetch the lost entries from.
  s.hard = { ...s.hard, recovering: false };
  s.out.push({ type: 'persist', state: s.hard });
  armElection(s, s.now);
}
