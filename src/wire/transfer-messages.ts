/**
 * The control messages between the source and the target of a state transfer: msgpack, validated strictly on
 * receipt. Any message may be lost or duplicated. The session id makes late ones harmless.
 */
import { pack } from 'msgpackr';

import { assert } from '../lib/assert.js';
import { areTriples, type Branch } from './disk-history.js';
import { isCount, unpacked } from './unpacked.js';
import type { Op, View } from './viewstamp.js';

/** Longest message, in bytes: two grants and the other fields. */
export const maxTransferMessageBytes = 2048;
export const maxGrantBytes = 768;
export const sessionKeyBytes = 32;
const maxTextChars = 200;

/** Unique over a cluster's lifetime: the session's view, and a counter within that view. */
export type SessionId = number;

/** At 20 transfers a second, one view lasts 310 days. Ids stay below 2^53 for 8 million views. */
export const sessionsPerView = 2 ** 30;
/** Within a view, verifications count from here, and transfers stay below. */
export const firstVerification = 2 ** 29;

export function sessionId(view: View, count: number): SessionId {
  assert(count > 0 && count < sessionsPerView, 'sessions of a view are counted');
  return view * sessionsPerView + count;
}

export function viewOfSession(session: SessionId): View {
  return Math.floor(session / sessionsPerView);
}

export interface StreamOffer {
  /** The target stays paused, and gets the epochs that follow. */
  readonly passive: boolean;
  /** The epochs that the source's guest descends from. */
  readonly epochs: readonly Branch[];
}

export type TransferMessage =
  /**
   * The primary of `view` offers to resync the receiver.
   * - `machine` must equal the receiver's.
   * - `key`: a fresh key for the page digests.
   * - `baseOp`: the last vm-sync entry at which both guests were equal; 0: none is known.
   * - `inbox`: the grant with which the target writes to the source.
   * - `keep`: the target must not discard its guest for this session.
   */
  | {
      readonly type: 'offer';
      readonly session: SessionId;
      readonly view: View;
      readonly machine: string;
      readonly ramBytes: number;
      readonly baseOp: Op;
      readonly keep: boolean;
      /**
       * The lineage of the source's disks; empty: compare them in full. If present, their history follows the
       * device state.
       */
      readonly lineage?: readonly Branch[];
      /** With a `lineage`: this checkpoint completes a series that has compared the disks in full. */
      readonly repairs?: true;
      /** Absent: the target becomes active, and no epoch is a common point. */
      readonly stream?: StreamOffer;
      readonly key: Uint8Array;
      readonly inbox: Uint8Array;
    }
  /**
   * The primary of `view` offers to compare the receiver's guest with its own. Only the primary exposes
   * memory.
   */
  | {
      readonly type: 'verify';
      readonly session: SessionId;
      readonly view: View;
      readonly machine: string;
      readonly ramBytes: number;
      readonly key: Uint8Array;
      readonly inbox: Uint8Array;
    }
  /** `based`: the target has the state of `baseOp` and knows which pages it has changed since. */
  | {
      readonly type: 'accept';
      readonly session: SessionId;
      readonly based: boolean;
      /** In answer to a `lineage`: the newest generation that both have; 0: none. */
      readonly generation?: number;
      /** The target is `based` on this offered epoch instead of `baseOp`. */
      readonly epoch?: number;
      readonly inbox: Uint8Array;
      readonly ram: Uint8Array;
    }
  /** In answer to a repeated offer: the target is still allocating the guest's memory. */
  | { readonly type: 'preparing'; readonly session: SessionId }
  | { readonly type: 'refuse'; readonly session: SessionId; readonly reason: string }
  /** Either side aborts the session. */
  | { readonly type: 'abandon'; readonly session: SessionId; readonly reason: string };

const types = ['offer', 'accept', 'refuse', 'abandon', 'verify', 'preparing'] as const;

export function encodeTransfer(message: TransferMessage): Uint8Array {
  const index = types.indexOf(message.type);
  const body = ((): readonly unknown[] => {
    switch (message.type) {
      case 'offer': {
        const { view, machine, ramBytes, baseOp, keep, key, inbox } = message;
        const { lineage, repairs, stream } = message;
        const more = optionalFields([lineage, repairs, stream && [stream.passive, stream.epochs]]);
        return [view, machine, ramBytes, baseOp, keep, Buffer.from(key), Buffer.from(inbox), ...more];
      }
      case 'verify': {
        const { view, machine, ramBytes, key, inbox } = message;
        return [view, machine, ramBytes, Buffer.from(key), Buffer.from(inbox)];
      }
      case 'accept': {
        const more = optionalFields([message.generation, message.epoch]);
        return [message.based, Buffer.from(message.inbox), Buffer.from(message.ram), ...more];
      }
      case 'preparing':
        return [];
      case 'refuse':
      case 'abandon':
        return [message.reason.slice(0, maxTextChars)];
    }
  })();
  const bytes = pack([index, message.session, ...body]);
  assert(bytes.length <= maxTransferMessageBytes, 'a transfer message fits');
  return Uint8Array.from(bytes);
}

/** null: malformed. */
export function decodeTransfer(bytes: Uint8Array): TransferMessage | null {
  if (bytes.length === 0 || bytes.length > maxTransferMessageBytes) return null;
  const value = unpacked(bytes);
  if (!Array.isArray(value)) return null;
  const [index, session, ...rest] = value as unknown[];
  const type = types[index as number];
  if (type === undefined || !isCount(session) || session === 0) return null;
  switch (type) {
    case 'offer': {
      const [view, machine, ramBytes, baseOp, keep, key, inbox, ...more] = rest;
      if (
        typeof keep !== 'boolean' ||
        !isCount(view) ||
        !isText(machine) ||
        !isCount(ramBytes) ||
        !isCount(baseOp)
      )
        return null;
      if (!isBytes(key) || key.length !== sessionKeyBytes || !isBytes(inbox)) return null;
      const offer = { type, session, view, machine, ramBytes, baseOp, keep, key, inbox };
      return withOptional(offer, more);
    }
    case 'verify': {
      const [view, machine, ramBytes, key, inbox] = rest;
      if (rest.length !== 5 || !isCount(view) || !isText(machine) || !isCount(ramBytes)) return null;
      if (!isBytes(key) || key.length !== sessionKeyBytes || !isBytes(inbox)) return null;
      return { type, session, view, machine, ramBytes, key, inbox };
    }
    case 'accept': {
      const [based, inbox, ram, generation, epoch] = rest;
      if (typeof based !== 'boolean' || !isBytes(inbox) || !isBytes(ram)) return null;
      const accept = { type, session, based, inbox, ram };
      if (rest.length === 3) return accept;
      if (rest.length === 4) return isCount(generation) ? { ...accept, generation } : null;
      if (rest.length !== 5 || !isCount(epoch)) return null;
      if (generation === null) return { ...accept, epoch };
      return isCount(generation) ? { ...accept, generation, epoch } : null;
    }
    case 'preparing':
      return rest.length === 0 ? { type, session } : null;
    case 'refuse':
    case 'abandon': {
      const [reason] = rest;
      if (rest.length !== 1 || !isText(reason)) return null;
      return { type, session, reason };
    }
  }
}

/** Absent fields are null, and trailing ones are omitted. */
function optionalFields(fields: readonly unknown[]): unknown[] {
  return fields
    .slice(0, fields.findLastIndex((field) => field !== undefined) + 1)
    .map((field) => field ?? null);
}

type Offer = Extract<TransferMessage, { type: 'offer' }>;

function withOptional(offer: Offer, fields: readonly unknown[]): Offer | null {
  const [lineage = null, repairs = null, stream = null] = fields;
  if (fields.length > 3 || fields.at(-1) === null) return null;
  if (lineage !== null && !areTriples(lineage)) return null;
  if (repairs !== null && (repairs !== true || lineage === null)) return null;
  const disks: Offer = {
    ...offer,
    ...(lineage !== null && { lineage }),
    ...(repairs === true && { repairs }),
  };
  if (stream === null) return disks;
  const [passive, epochs] = Array.isArray(stream) && stream.length === 2 ? (stream as unknown[]) : [];
  return typeof passive === 'boolean' && areTriples(epochs)
    ? { ...disks, stream: { passive, epochs } }
    : null;
}

function isText(value: unknown): value is string {
  return typeof value === 'string' && value.length <= maxTextChars;
}

function isBytes(value: unknown): value is Uint8Array {
  return value instanceof Uint8Array && value.length <= maxGrantBytes;
}
