/** The engine's ports that sessions use, and the driver's interface for the steps of each kind of session. */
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

export interface SessionPorts extends Pick<EnginePorts, 'guest' | 'log' | 'activity'> {
  readonly plane: Pick<
    DataPlane,
    Extract<keyof DataPlane, `transfer${string}`> | 'repairRefuse' | 'progress' | 'sendMail' | 'streamDrop'
  >;
  readonly keeper: Pick<
    GuestKeeper,
    'state' | 'mark' | 'runs' | 'isRepaired' | 'has' | 'send' | 'set' | 'end' | 'resumeFailed' | 'callbacks'
  >;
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
    | 'recordCheckpoint'
    | 'changedSince'
    | 'resume'
  >;
  readonly disks: Pick<
    DiskRecord,
    | 'note'
    | 'content'
    | 'files'
    | 'intents'
    | 'beginInitialSync'
    | 'placesForInitialSync'
    | 'stagingFailed'
    | 'beginApply'
    | 'endApply'
    | 'markInSync'
  > | null;
  /** What the two sides of a resync must have in common. */
  describeMachine(): string;
  /** Whether a resync that begins now should leave the peer passive. */
  wantsPassive(peer: PeerFacts): boolean;
  primary(): NodeId | null;
  /** Whether the image volumes of both this member and the peer are writable and have free space. */
  imagesHaveRoom(peer: NodeId): boolean;
  captures(capture: Capture): void;
  /** Called when the local guest is about to load a checkpoint from `source`, the primary of `view`. */
  loads(view: View, source: NodeId | null): void;
  /** Called when a resync from this replica has succeeded. */
  resynced(record: TransferRecord): void;
  now(): Milliseconds;
  /** Called when the final resync after a shutdown has brought the peer's disks up to date. */
  disksSynced(peer: NodeId): void;
}

export interface SessionContext {
  readonly options: StateTransferOptions;
  readonly turns: PauseTurns;
  readonly repairs: { readonly isPausing: boolean; synced(peer: NodeId): void };
  /** The resyncs of which this replica is the source (`sessions`), and the one it receives (`receiving`). */
  readonly sessions: readonly SourceStatus[];
  readonly receiving: TargetStatus | null;
  /** The primary that this replica followed at the last tick; null: none, or it leads itself. */
  readonly followed: NodeId | null;
  /** Whether this replica is still the target of the session, and is not stopping. */
  isCurrent(session: SessionId): boolean;
  answer(session: SessionId, answer: Answer): void;
  /** Queues `work` for the guest. Its result, unless null, or its error becomes the session's answer. */
  withGuest(session: SessionId, work: (guest: GuestRunner) => Promise<Answer | null>): void;
  /** Opens the session in the data plane. `fields` overrides the defaults for this kind of session. */
  open(effect: EffectOf<OpenStep>, fields: Partial<TransferOpen>): void;
}
