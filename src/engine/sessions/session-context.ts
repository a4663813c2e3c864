/** What the drivers of all sessions on one replica share. */
import type { Capture, PeerFacts } from '../../backups/types.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { messageOf } from '../../lib/errors.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { TransferRecord } from '../../transfer/types.js';
import type { TransferMessage } from '../../wire/transfer-messages.js';
import type { View } from '../../wire/viewstamp.js';
import type { DiskRecord } from '../vm/disk-record.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import type { PassiveGuest } from './passive-guest.js';
import type { PauseTurns } from './pause-turns.js';
import type { EnginePorts } from '../types.js';

export interface StateTransferPorts extends Pick<EnginePorts, 'activity'> {
  readonly plane: DataPlane;
  readonly guest: GuestRunner | null;
  readonly keeper: GuestKeeper;
  readonly queue: GuestQueue;
  readonly disks: DiskRecord | null;
  speaks(peer: NodeId): number;
  /** The connection to a peer is dropped, and made anew: what was posted to it is read no more. */
  cutOff(peer: NodeId, why: string): void;
  /** What a session that begins now makes of the peer. */
  wantsPassive(peer: PeerFacts): boolean;
  /** The last sync of the disks has the data plane's first lane. */
  syncsDisks(): boolean;
  /** The image volumes of this member and of the peer take writes, and have room. */
  imagesHaveRoom(peer: NodeId): boolean;
  captures(capture: Capture): void;
  /** The guest here is about to become a checkpoint of the primary of `view`. */
  loads(view: View): void;
  /** A member has become a copy of this replica's guest. */
  whole(record: TransferRecord): void;
  now(): Milliseconds;
  log(level: 'debug' | 'info' | 'warn' | 'error', text: string, fields?: Record<string, unknown>): void;
}

export interface SessionContext extends StateTransferPorts {
  readonly turns: PauseTurns;
  readonly passive: PassiveGuest;
  send(to: NodeId, message: TransferMessage): void;
  /** The replica stops: no core takes events any more. */
  stopped(): boolean;
}

/** Does something with the guest in its turn, and tells the outcome unless that is null. */
export function withGuest<Outcome>(
  queue: GuestQueue,
  work: (guest: GuestRunner) => Promise<Outcome | null>,
  tell: (outcome: Outcome | { readonly type: 'failed'; readonly why: string }) => void,
): void {
  queue.enqueue(async (guest) => {
    try {
      const outcome = await work(guest);
      if (outcome !== null) tell(outcome);
    } catch (error) {
      tell({ type: 'failed', why: messageOf(error) });
    }
  });
}
