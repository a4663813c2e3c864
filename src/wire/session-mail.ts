/** One set of messages for all kinds of session. The last sync has its own encoding, which carries no reasons. */
import { assert } from '../lib/assert.js';
import { mailTags } from './engine-mail.js';
import { decodeLastSync, encodeLastSync, type LastSyncMail } from './last-sync-mail.js';
import { decodeTransfer, encodeTransfer, type SessionId, type TransferMessage } from './transfer-messages.js';

export type SessionKind = 'resync' | 'verify' | 'last-sync';

export type SessionMessage =
  | TransferMessage
  | ({ readonly type: 'last-sync' } & Omit<Extract<LastSyncMail, { type: 'offer' }>, 'type'>)
  /** The target of a last sync has stored the disks durably. */
  | { readonly type: 'complete'; readonly session: SessionId };

export type MessageOf<Type extends SessionMessage['type']> = Extract<SessionMessage, { type: Type }>;

/** In place of a grant for memory that is not exposed. */
export const noGrant = new Uint8Array();

export function encodeSessionMail(kind: SessionKind, message: SessionMessage): Uint8Array {
  const { type, session } = message;
  if (type === 'last-sync') return encodeLastSync({ ...message, type: 'offer' });
  if (type === 'complete') return encodeLastSync({ type: 'end', session, ok: true });
  if (kind !== 'last-sync') return Uint8Array.of(mailTags.transfer, ...encodeTransfer(message));
  if (type !== 'accept') return encodeLastSync({ type: 'end', session, ok: false });
  assert(message.generation !== undefined, 'a last sync starts from a common generation');
  return encodeLastSync({ type, session, generation: message.generation, inbox: message.inbox });
}

/** null: malformed. */
export function decodeSessionMail(bytes: Uint8Array): SessionMessage | null {
  if (bytes[0] === mailTags.transfer) return decodeTransfer(bytes.subarray(1));
  const mail = decodeLastSync(bytes);
  if (mail === null) return null;
  if (mail.type === 'offer') return { ...mail, type: 'last-sync' };
  if (mail.type === 'accept') return { ...mail, based: false, ram: noGrant };
  const { session } = mail;
  return mail.ok ? { type: 'complete', session } : { type: 'abandon', session, reason: '' };
}
