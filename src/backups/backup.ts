/** What a primary knows of one backup, and how that may change. test/model/falcon.pml has the same transitions. */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';

/** The state that a resync has given the backup's guest. */
export interface Loaded {
  /** The resync's vm-sync. */
  readonly since: Op;
  /** The number of the last output that it covers. */
  readonly covered: number;
  /** `replaced`: it was passive, and a later resync has ended that stream. */
  readonly kind: 'active' | 'passive' | 'replaced';
  /** When it was loaded, or last joined or left the in-sync set. */
  readonly at: Milliseconds;
}

/** A state that is on its way. */
export interface Incoming {
  readonly session: SessionId;
  readonly since: Op;
  /** Output up to here does not wait for it; null: all that precedes its capture. */
  readonly covered: number | null;
  readonly passive: boolean;
}

/** Some in-sync set names it that is committed, or may be. So output waits for it. */
export interface Member {
  readonly state: 'in-sync' | 'leaving';
  readonly loaded: Loaded;
  readonly incoming: Incoming | null;
}

/** Output has left without it. A passive one catches up by the stream, an active one by producing the same output. */
export interface Returning {
  readonly state: 'returning';
  readonly loaded: Loaded;
  /** When it will have kept up for long enough. */
  readonly dueAt: Milliseconds;
  readonly awaited: boolean;
}

/** `awaited`: output waits for it, although no set names it yet. Only so can it come to hold all that has left. */
export type Backup =
  | { readonly state: 'out' }
  | { readonly state: 'joining'; readonly incoming: Incoming; readonly awaited: boolean }
  | Returning
  | Member;

type State = Backup['state'];

export const transitions = {
  /** A new primary counts on a member of the set that it finds. */
  inherit: { out: ['in-sync'] },
  /** It held the epoch from which a new primary has continued, and follows that one's stream. */
  resume: { out: ['returning'] },
  capture: {
    out: ['joining'],
    joining: ['joining'],
    returning: ['joining'],
    'in-sync': ['in-sync'],
    leaving: ['leaving'],
  },
  load: { joining: ['in-sync', 'returning'], 'in-sync': ['in-sync'], leaving: ['in-sync'] },
  /** Its resync or its stream has ended, or it cannot catch up. */
  abort: { joining: ['out'], returning: ['out'], 'in-sync': ['in-sync'], leaving: ['leaving'] },
  lag: { 'in-sync': ['leaving'] },
  recover: { leaving: ['in-sync'] },
  /** A set without it is committed. */
  exclude: { leaving: ['out', 'joining', 'returning'] },
  expect: { returning: ['returning'] },
  /** Output stops waiting for it. */
  defer: { joining: ['joining'], returning: ['returning'] },
  rejoin: { returning: ['in-sync'] },
} as const satisfies Record<string, Partial<Record<State, readonly State[]>>>;

export type Transition = keyof typeof transitions;

export function assertTransition(transition: Transition, from: Backup, to: Backup): void {
  const allowed: Partial<Record<State, readonly State[]>> = transitions[transition];
  assert(
    allowed[from.state]?.includes(to.state) === true,
    `no ${transition} from ${from.state} to ${to.state}`,
  );
  if (to.state === 'in-sync' && transition !== 'inherit')
    assert(isAwaited(from), 'a backup gets in sync only while output waits for it');
}

export function isMember(backup: Backup): backup is Member {
  return backup.state === 'in-sync' || backup.state === 'leaving';
}

export function isAwaited(backup: Backup): boolean {
  return isMember(backup) || (backup.state !== 'out' && backup.awaited);
}

export function incomingOf(backup: Backup): Incoming | null {
  return 'incoming' in backup ? backup.incoming : null;
}
