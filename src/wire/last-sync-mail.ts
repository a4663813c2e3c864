/**
 * The messages between a primary and a backup during the last sync of the disks
 * (src/engine/sessions/last-sync.ts).
 */
import { pack } from 'msgpackr';

import { areCounts, areTriples, type Branch } from './disk-history.js';
import { mailTags } from './engine-mail.js';
import { maxGrantBytes, type SessionId, sessionKeyBytes } from './transfer-messages.js';
import { unpacked } from './unpacked.js';

export type LastSyncMail = { readonly session: SessionId } & (
  | {
      readonly type: 'offer';
      /** In MiB. */
      readonly sizes: readonly number[];
      readonly lineage: readonly Branch[];
      readonly key: Uint8Array;
      readonly inbox: Uint8Array;
    }
  /** `generation`: the newest that both have. */
  | { readonly type: 'accept'; readonly generation: number; readonly inbox: Uint8Array }
  /** `ok`: the target's disks are equal to the source's, and durable. Otherwise either side aborts. */
  | { readonly type: 'end'; readonly ok: boolean }
);

export function encodeLastSync(mail: LastSyncMail): Uint8Array {
  return Uint8Array.of(mailTags.lastSync, ...pack(mail));
}

/** null: malformed. */
export function decodeLastSync(bytes: Uint8Array): LastSyncMail | null {
  const mail = (unpacked(bytes.subarray(1)) ?? {}) as Readonly<Record<string, unknown>>;
  return areCounts([mail['session']]) && hasFields(mail) ? (mail as LastSyncMail) : null;
}

function hasFields({
  type,
  sizes,
  lineage,
  key,
  inbox,
  generation,
  ok,
}: Readonly<Record<string, unknown>>): boolean {
  if (type === 'end') return typeof ok === 'boolean';
  if (!(inbox instanceof Uint8Array) || inbox.length > maxGrantBytes) return false;
  if (type === 'accept') return areCounts([generation]) && generation !== 0;
  const hasKey = key instanceof Uint8Array && key.length === sessionKeyBytes;
  return type === 'offer' && hasKey && areCounts(sizes) && areTriples(lineage);
}
