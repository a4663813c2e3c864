/** What sessions use of the engine, and what the driver offers to the steps of each kind. */
import type { Capture, PeerFacts } from '../../backups/types.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { DataPlane, TransferOpen } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { SourceStatus } from '../../transfer/resync-source.js';
import type { TargetStatus } from '../../transfer/resync-target.js';
import type { Answer, EffectOf, OpenStep, TransferRecord } from '../../transfer/types.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { View } from '../../wire/viewstamp.js';
import type { DiskRecord } from '../vm/disk-record.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import type { PauseTurns } from './pause-turns.js';
import type { EnginePorts, StateTransferOptions } from '../types.js';

export interface SessionPorts extends Pick<EnginePorts, 'guest' | 'speaks' | 'log' | 'activity'> {
  readonly plane: Pick<
    DataPlane,
    Extract<keyof DataPlane, `transfer${string}`> | 'progress' | 'sendMail' | 'streamDrop'
  >;
  readonly keeper: Pick<GuestKeeper, 'state' | 'runs' | 'has' | 'send' | 'set' | 'callbacks'>;
  readonly queue: Pick<
    GuestQueue,
    | 'bases'
    | 'generations'
    | 'durable'
    | 'stream'
    | 'busy'
    | 'tracking'
    | 'enqueue'
    | 'forgetBases'
    | 'rebase'
    | 'prepare'
    | 'collect'
    | 'freeze'
    | 'copied'
    | 'changedSince'
    | 'resume'
  >;
  readonly disks: Pick<
    DiskRecord,
    | 'note'
    | 'content'
    | 'files'
    | 'intents'
    | 'beginFill'
    | 'toFill'
    | 'invalidate'
    | 'beginApply'
    | 'endApply'
    | 'level'
  > | null;
  /** The connection to a peer is dropped, and made anew: what was posted to it is read no more. */
  cutOff(peer: NodeId, why: string): void;
  /** What a session that begins now makes of the peer. */
  wantsPassive(peer: PeerFacts): boolean;
  primary(): NodeId | null;
  /** The image volumes of this member and of the peer take writes, and have room. */
  imagesHaveRoom(peer: NodeId): boolean;
  captures(capture: Capture): void;
  /** The guest here is about to become a checkpoint of `source`, the primary of `view`. */
  loads(view: View, source: NodeId | null): void;
  /** A member has become a copy of this replica's guest. */
  resynced(record: TransferRecord): void;
  now(): Milliseconds;
  /** A last sync has brought the peer's disks up to date. */
  disksSynced(peer: NodeId): void;
}

export interface SessionContext {
  readonly options: StateTransferOptions;
  readonly turns: PauseTurns;
  /** The resyncs of which this replica is the source, and the target. */
  readonly sessions: readonly SourceStatus[];
  readonly receiving: TargetStatus | null;
  /** This replica is still the target of the session, and is not stopping. */
  isCurrent(session: SessionId): boolean;
  answer(session: SessionId, answer: Answer): void;
  /** Queues `work` for the guest. Its result, unless null, or its error is the answer. */
  withGuest(session: SessionId, work: (guest: GuestRunner) => Promise<Answer | null>): void;
  /** Opens the session in the data plane, with the fields in which its kind differs. */
  open(effect: EffectOf<OpenStep>, fields: Partial<TransferOpen>): void;
}
