/**
 * The three values of control state (replicated-value.ts): how each merges, and its formats in control
 * messages and in the log.
 */
import { pack } from 'msgpackr';

import { adopts } from '../../consensus/membership.js';
import {
  decodeSafetyEntry,
  decodeSafetyState,
  type Durability,
  encodeSafetyEntry,
  encodeSafetyState,
  isNewer,
  type SafetyEntry,
  type SafetyState,
} from '../../consensus/safety.js';
import {
  type ClusterRecord,
  covers,
  emptyRecord,
  mergeRecords,
  type RecordEntry,
} from '../../guest/record.js';
import { isRecordEntry } from '../../state/record-schema.js';
import { mailTags } from '../../wire/engine-mail.js';
import {
  compareVersions,
  firstVersion,
  isMembership,
  type Member,
  type Membership,
} from '../../wire/membership.js';
import { fieldsOf, isCount, unpacked } from '../../wire/unpacked.js';
import type { ValueRule } from './replicated-value.js';

/** The state that is further along in the log wins. */
export const safetyRule: ValueRule<SafetyState> = {
  failureText: 'CHANGE_REFUSED: safety settings cannot change',
  merge: (known, other) => (isNewer(other, known) ? other : known),
  covers: (reported, wanted) => reported !== undefined && !isNewer(wanted, reported),
  // A newer state is answered once it is stored. An older one is corrected, even if its sender has not asked.
  answers: ({ value, wantsAnswer }, { known, stored }) =>
    !isNewer(value, known) && (wantsAnswer || isNewer(stored, value)),
  encode: ({ value, view, wantsAnswer }) =>
    Uint8Array.of(mailTags.safety, ...pack([view, !wantsAnswer, ...encodeSafetyState(value)])),
  decode(bytes, stored) {
    const [view, hasOurReport, ...numbers] = fieldsAfterTag(bytes);
    const value = decodeSafetyState(numbers, stored.inForce.durability);
    return value !== null && isCount(view) ? { value, view, wantsAnswer: hasOurReport !== true } : null;
  },
};

/** The higher version wins, if it includes `self`. */
export function membershipRule(self: Member): ValueRule<Membership> {
  return {
    failureText: 'CHANGE_REFUSED: the membership cannot be stored',
    merge: (known, other) => (adopts(self, known, other) ? other : known),
    covers: (reported, wanted) => compareVersions(reported ?? firstVersion, wanted) >= 0,
    encode: ({ value, view, wantsAnswer }) =>
      Uint8Array.of(mailTags.membership, ...pack([view, wantsAnswer, value])),
    decode(bytes) {
      const [view, wantsAnswer, value] = fieldsAfterTag(bytes);
      return isCount(view) && isMembership(value) ? { value, view, wantsAnswer: wantsAnswer === true } : null;
    },
  };
}

/** Each field merges on its own. */
export const recordRule: ValueRule<ClusterRecord> = {
  failureText: 'CHANGE_REFUSED: the cluster record cannot be stored',
  merge: mergeRecords,
  covers: (reported, wanted) => covers(reported ?? emptyRecord, wanted),
  encode: ({ value, wantsAnswer }) => Uint8Array.of(mailTags.record, Number(wantsAnswer), ...pack(value)),
  decode(bytes) {
    const value = unpacked(bytes.subarray(2));
    return isRecordEntry(value) ? { value, view: 0, wantsAnswer: bytes[1] === 1 } : null;
  },
};

/** The payload of a log entry of the kind `safety`. It has no tag, so its structure identifies it. */
export type ControlEntry =
  | { readonly type: 'safety'; readonly change: SafetyEntry }
  | { readonly type: 'membership'; readonly membership: Membership }
  | { readonly type: 'record'; readonly record: RecordEntry };

export function encodeControlEntry(entry: ControlEntry): Uint8Array {
  switch (entry.type) {
    case 'safety':
      return pack(encodeSafetyEntry(entry.change));
    case 'membership':
      return pack({ membership: entry.membership });
    case 'record':
      return pack(entry.record);
  }
}

/** `durability` is the one in force, for an entry that omits it. null: this release skips the entry. */
export function decodeControlEntry(payload: Uint8Array, durability: Durability): ControlEntry | null {
  const value = unpacked(payload);
  if (isRecordEntry(value)) return { type: 'record', record: value };
  const { membership } = fieldsOf<{ membership: Membership }>(value);
  if (isMembership(membership)) return { type: 'membership', membership };
  const change = decodeSafetyEntry(value, durability);
  return change === null ? null : { type: 'safety', change };
}

function fieldsAfterTag(bytes: Uint8Array): readonly unknown[] {
  const value = unpacked(bytes.subarray(1));
  return Array.isArray(value) ? value : [];
}
