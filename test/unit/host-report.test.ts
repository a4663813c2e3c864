/** A member's report on the wire: its layout, and malformed input. */
import { pack, unpack } from 'msgpackr';
import t from 'tap';

import {
  decodeGuestReport,
  encodeGuestReport,
  type GuestReport,
  mailTags,
  memberFaults,
  noGuest,
} from '../../src/wire/engine-mail.js';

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
/** As 0.4.0 sends `report`. */
const fields: readonly unknown[] = [
  ...[0, false, 0, 0, false, 0, false, 0, 0, 0, 0, 0, 0, 0, false, 0, false, 0, 0, false, 0],
  ...[0b1001, 0b101, -1, 4, 7, true, false, false, 0, 100, 0, -1, false, false, 0, false],
];
const decodeWith = (sent: readonly unknown[]): GuestReport | null =>
  decodeGuestReport(Uint8Array.of(mailTags.engine, ...pack(sent)));

void t.test('a report has the layout of the previous release', async (t) => {
  t.strictSame(unpack(encodeGuestReport(report).subarray(1)), fields);
  t.strictSame(decodeWith(fields), report);
  t.equal(decodeWith(fields.with(29, 2))?.resyncTurn, 'granted');
  t.strictSame(
    [0, 1, 2, 3, 4, 5].flatMap((bit) => decodeWith(fields.with(21, 1 << bit))?.faults),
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

void t.test('fields of a newer protocol are ignored', async (t) => {
  t.strictSame(decodeWith([...fields, 'more', 1]), report);
});

void t.test('a malformed report is refused as a whole', async (t) => {
  for (const [at, valid] of fields.entries()) {
    const otherType = typeof valid === 'boolean' ? 1 : true;
    const accepted = [otherType, -2, 1.5, NaN, 2 ** 53, '1', null, []].filter(
      (value) => decodeWith(fields.with(at, value)) !== null,
    );
    t.strictSame(accepted, [], `field ${at}`);
    t.equal(decodeWith(fields.slice(0, at)), null, `only ${at} fields`);
  }
  const bytes = encodeGuestReport(report);
  t.ok(
    [...bytes.keys()].every((length) => decodeGuestReport(bytes.subarray(0, length)) === null),
    'truncated',
  );
});
