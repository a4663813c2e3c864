/** The host's part of a member's report on the wire: its layout, other protocol versions, and malformed input. */
import { pack, unpack } from 'msgpackr';
import t from 'tap';

import {
  decodeGuestReport,
  encodeGuestReport,
  mailTags,
  memberFaults,
  noGuest,
} from '../../src/wire/engine-mail.js';
import type { GuestReport } from '../../src/wire/engine-mail.js';

const report: GuestReport = {
  ...noGuest,
  faults: ['QEMU_HUNG', 'LAN_LINK_DOWN'],
  reaches: 0b101,
  missesBeacons: null,
  wantsStretch: 4,
  electedView: 7,
  choseActive: true,
  fsyncMs: 100,
};
const fieldsOf = (one: GuestReport, protocol: number): unknown[] =>
  unpack(encodeGuestReport(one, protocol).subarray(1)) as unknown[];
const older = fieldsOf(report, 11);
/** Faults, reaches, missesBeacons, wantsStretch, electedView, choseActive, behind, lanProven. */
const host: readonly unknown[] = [0b1001, 0b101, -1, 4, 7, true, false, false];
const decodeWith = (fields: readonly unknown[]): GuestReport | null =>
  decodeGuestReport(Uint8Array.of(mailTags.engine, ...pack([...older, ...fields])));

void t.test('protocol 12 appends its fields to those of protocol 11', async (t) => {
  t.strictSame(fieldsOf(report, 12), [...older, ...host, 0, 100, 0, -1, false, false]);
  t.hasStrict(decodeWith([...host, 0, 100]), { faultAt: 0, recheckedFor: null }, 'as 0.2.0 sends it');
  t.hasStrict(decodeWith([...host, 0, 100, 7, 0]), { faultAt: 7, recheckedFor: 0 });
  t.strictSame(decodeWith(host), { ...report, fsyncMs: 0 }, 'the fsync time is optional');
  t.strictSame(
    [0, 1, 2, 3, 4, 5].flatMap((bit) => decodeWith(host.with(0, 1 << bit))?.faults),
    [
      'QEMU_HUNG',
      'LOG_VOLUME_FAILED',
      'IMAGE_VOLUME_FAILED',
      'LAN_LINK_DOWN',
      'IMAGE_VOLUME_FULL',
      'LOG_VOLUME_FULL',
    ],
  );
});

void t.test('an empty mask differs from none, and the largest report fits', async (t) => {
  const [big, mask] = [Number.MAX_SAFE_INTEGER, 2 ** 32 - 1];
  const largest = {
    ...{ bootOp: big, admittedBootOp: big, syncOp: big, asOf: big, heard: big, view: big, inSync: mask },
    ...{ servedView: big, count: big, servedOp: big, levelAt: big, electedView: big, behind: true },
    ...{ faults: [...memberFaults], reaches: mask, missesBeacons: mask, wantsStretch: 1024 },
    resyncTurn: 'granted' as const,
    fsyncMs: 2500,
  };
  for (const more of [{ reaches: 0, missesBeacons: 0 }, { reaches: null, missesBeacons: null }, largest])
    t.strictSame(decodeGuestReport(encodeGuestReport({ ...report, ...more })), { ...report, ...more });
});

void t.test('an older member has no faults, and takes no part in the probes', async (t) => {
  t.same([fieldsOf(report, 10).length, older.length], [17, 21]);
  for (const protocol of [9, 10, 11])
    t.hasStrict(
      decodeGuestReport(encodeGuestReport({ ...report, missesBeacons: 1, behind: true }, protocol)),
      {
        reaches: null,
        missesBeacons: null,
        wantsStretch: 1,
        electedView: 0,
        choseActive: false,
        behind: false,
      },
      `protocol ${protocol}`,
    );
  t.strictSame(decodeWith([])?.faults, []);
});

void t.test('a resync turn follows the fields that every member of protocol 12 reads', async (t) => {
  t.strictSame(fieldsOf({ ...report, resyncTurn: 'waiting' }, 12), [
    ...older,
    ...host,
    1,
    100,
    0,
    -1,
    false,
    false,
  ]);
  t.equal(decodeWith([...host, 2])?.resyncTurn, 'granted');
});

void t.test('fields of a newer protocol are ignored', async (t) => {
  t.strictSame(decodeWith([...host, 0, 100, 0, -1, 'more', 1]), report);
});

void t.test('a malformed report is refused as a whole', async (t) => {
  for (const [at, valid] of host.entries()) {
    const otherType = typeof valid === 'boolean' ? 1 : true;
    const accepted = [otherType, -2, 1.5, NaN, 2 ** 53, '1', null, []].filter(
      (value) => decodeWith(host.with(at, value)) !== null,
    );
    t.strictSame(accepted, [], `field ${at}`);
    if (at > 0) t.equal(decodeWith(host.slice(0, at)), null, `only ${at} fields`);
  }
  const bytes = encodeGuestReport(report);
  t.ok(
    [...bytes.keys()].every((length) => decodeGuestReport(bytes.subarray(0, length)) === null),
    'truncated',
  );
});
