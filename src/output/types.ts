/**
 * The events and effects of `OutputLedger` (ledger.ts), which compares the guests' output. A check is a log
 * entry with hashes of the primary's output, one per connection. Times are milliseconds.
 */
import type { OutputMail } from '../wire/output-mail.js';
import type { VerdictRecord } from '../wire/output-check.js';

export type Member = number;

export interface LedgerOptions {
  readonly self: Member;
  /**
   * How long the primary waits for the other members' output comparisons before it judges a divergence
   * without them.
   */
  readonly waitMs: number;
  readonly primaryDiverged: 'heal-backups' | 'transfer-leadership';
}

export type LedgerEvent =
  /** The primary's data plane has hashed its recent output. The hashes must be proposed as a log entry. */
  | {
      readonly type: 'due';
      readonly now: number;
      readonly payload: Uint8Array;
      readonly tails: readonly Uint8Array[];
    }
  /** A log entry with hashes of the primary's output is committed. */
  | {
      readonly type: 'check';
      readonly now: number;
      readonly view: number;
      readonly op: number;
      readonly payload: Uint8Array;
    }
  /** This replica has compared its own guest's output with the hashes that a primary logged. */
  | { readonly type: 'verdicts'; readonly now: number; readonly records: readonly VerdictRecord[] }
  | { readonly type: 'mail'; readonly now: number; readonly from: Member; readonly mail: OutputMail }
  /** The current view and its primary, as far as this replica knows. */
  | { readonly type: 'primary'; readonly now: number; readonly view: number; readonly primary: Member | null }
  /** The leadership transfer that the effect `primary-diverged` requested has failed. */
  | { readonly type: 'not-transferred'; readonly now: number }
  /** The members that run a guest now. */
  | { readonly type: 'guests'; readonly members: readonly Member[] }
  /** A member's guest was resynced or restarted, so its earlier divergences no longer apply. */
  | { readonly type: 'healed'; readonly member: Member }
  | { readonly type: 'tick'; readonly now: number };

export type LedgerEffect =
  | { readonly type: 'propose'; readonly payload: Uint8Array }
  | { readonly type: 'mail'; readonly to: Member; readonly mail: OutputMail }
  /** This member's guest has diverged, and must be resynced from the primary. */
  | { readonly type: 'heal'; readonly member: Member; readonly reason: string }
  /**
   * This primary's output is contradicted by a majority, or by a guest that matches what clients received.
   * `yieldsTo`: the members to which leadership should move; empty: it stays here.
   */
  | { readonly type: 'primary-diverged'; readonly reason: string; readonly yieldsTo: readonly Member[] }
  | { readonly type: 'divergence'; readonly divergence: Divergence };

export interface Divergence {
  readonly view: number;
  readonly op: number;
  /** The index of the connection among those whose output hashes the log entry at `op` lists. */
  readonly index: number;
  readonly member: Member;
  readonly client: string;
  /** The client's initial sequence number, which distinguishes connections that use the same ports. */
  readonly clientIss: number;
  readonly port: number;
  /** The number of bytes of the connection's output that were hashed and compared. */
  readonly position: number;
  /** The number of bytes that earlier comparisons had found equal. */
  readonly agreed: number;
  readonly cause: string;
  /** The offset of the first byte of output that differs; null: that byte is no longer retained. */
  readonly firstDifferent: number | null;
  /**
   * The bytes around the first difference in hexadecimal, as the primary that logged the hashes produced them
   * (`expected`; null if they are not retained) and as the member did (`found`).
   */
  readonly expected: string | null;
  readonly found: string;
  /** The byte offset in the connection's output at which `expected` and `found` begin. */
  readonly from: number;
}

export interface MemberCounts {
  agree: number;
  late: number;
  diverged: number;
  skipped: number;
}
