/**
 * The states in which a primary can see one backup, and the transitions between them. The model in
 * test/model/falcon.pml has the same transitions.
 */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';

/** The checkpoint that the backup's guest loaded in its last resync. */
export interface Loaded {
  /** The op of the `vm-sync` log entry at which the primary's guest paused for this checkpoint. */
  readonly since: Op;
  /** The number of the last output frame that the checkpoint covers. */
  readonly covered: number;
  /** The kind of backup. `replaced`: it was passive, and a later resync has ended its checkpoint stream. */
  readonly kind: 'active' | 'passive' | 'replaced';
  /** When the checkpoint was loaded, or when the backup last joined or left the in-sync set. */
  readonly at: Milliseconds;
}

/** A checkpoint that the primary has captured for a backup, and that the backup has not loaded yet. */
export interface Incoming {
  readonly session: SessionId;
  readonly since: Op;
  /**
   * Output frames up to this number do not wait for the checkpoint; null: no frame from before its capture
   * waits for it.
   */
  readonly covered: number | null;
  readonly passive: boolean;
}

/**
 * A backup that is named by an in-sync set that is committed, or may yet be. Output must therefore wait for
 * it. A `leaving` backup lags, and the next set will omit it.
 */
export interface Member {
  readonly state: 'in-sync' | 'leaving';
  readonly loaded: Loaded;
  readonly incoming: Incoming | null;
}

/**
 * A backup that is catching up after output was released without it. A passive backup catches up through the
 * checkpoint stream, and an active one by producing the same output.
 */
export interface Returning {
  readonly state: 'returning';
  readonly loaded: Loaded;
  /** When the backup will have kept up for long enough to rejoin the in-sync set. */
  readonly dueAt: Milliseconds;
  readonly awaited: boolean;
}

/**
 * The primary's view of one backup.
 *
 * `awaited` means that output waits for the backup although no in-sync set names it yet. That must come
 * first: otherwise newly released output would always be ahead of the backup.
 */
export type Backup =
  | { readonly state: 'out' }
  | { readonly state: 'joining'; readonly incoming: Incoming; readonly awaited: boolean }
  | Returning
  | Member;

type State = Backup['state'];

export const transitions = {
  /** A new primary relies on a member of the in-sync set that the previous primary committed. */
  inherit: { out: ['in-sync'] },
  /** A passive backup holds the checkpoint from which a new primary resumed, and follows its stream. */
  resume: { out: ['returning'] },
  capture: {
    out: ['joining'],
    joining: ['joining'],
    returning: ['joining'],
    'in-sync': ['in-sync'],
    leaving: ['leaving'],
  },
  load: { joining: ['in-sync', 'returning'], 'in-sync': ['in-sync'], leaving: ['in-sync'] },
  /** The backup's resync was aborted, its checkpoint stream has ended, or it cannot catch up. */
  abort: { joining: ['out'], returning: ['out'], 'in-sync': ['in-sync'], leaving: ['leaving'] },
  lag: { 'in-sync': ['leaving'] },
  recover: { leaving: ['in-sync'] },
  /** An in-sync set without the backup is committed. */
  exclude: { leaving: ['out', 'joining', 'returning'] },
  /** Output starts to wait for a returning backup again. */
  expect: { returning: ['returning'] },
  /** Output stops waiting for the backup. */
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
