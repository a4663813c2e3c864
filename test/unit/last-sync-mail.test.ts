/** The codec of the last sync of the disks: every message round-trips, and malformed input is refused. */
import { pack } from 'msgpackr';
import t from 'tap';

import { Random } from '../../src/lib/random.js';
import { mailTags } from '../../src/wire/engine-mail.js';
import { decodeLastSync, encodeLastSync, type LastSyncMail } from '../../src/wire/last-sync-mail.js';
import { maxGrantBytes, sessionId, sessionKeyBytes } from '../../src/wire/transfer-messages.js';

const session = sessionId(3, 1);
const inbox = new Uint8Array(maxGrantBytes).fill(7);
const key = new Uint8Array(sessionKeyBytes).fill(9);
const offer: LastSyncMail = {
  type: 'offer',
  session,
  sizes: [64, 2 ** 24],
  lineage: [[2 ** 40, 1, 9]],
  key,
  inbox,
};
const accept: LastSyncMail = { type: 'accept', session, generation: 9, inbox };
const end: LastSyncMail = { type: 'end', session, ok: true };
const messages = [offer, accept, end, { ...end, ok: false }];

const decode = (value: unknown): LastSyncMail | null =>
  decodeLastSync(Uint8Array.of(mailTags.lastSync, ...pack(value)));

void t.test('every message round-trips under its tag', async (t) => {
  for (const mail of messages) {
    const bytes = encodeLastSync(mail);
    t.equal(bytes[0], 11);
    t.strictSame(decodeLastSync(bytes), mail, mail.type);
  }
});

void t.test('every field is required', async (t) => {
  for (const mail of [offer, accept, end])
    for (const field of Object.keys(mail)) {
      const rest = Object.fromEntries(Object.entries(mail).filter(([name]) => name !== field));
      t.equal(decode(rest), null, `${mail.type} without ${field}`);
    }
});

void t.test('a field of the wrong type or range is refused', async (t) => {
  const wrong: readonly (readonly [LastSyncMail, field: string, values: readonly unknown[]])[] = [
    [offer, 'type', ['refuse', 1]],
    [offer, 'sizes', [64, [-1], [1.5], ['64']]],
    [offer, 'lineage', [[1, 2, 3], [[1, 2]], [[1, 2, 3, 4]], [[1, 2, -3]]]],
    [offer, 'key', [key.subarray(1), new Uint8Array(sessionKeyBytes + 1), [...key]]],
    [offer, 'inbox', [new Uint8Array(maxGrantBytes + 1), 'grant']],
    [accept, 'inbox', [new Uint8Array(maxGrantBytes + 1), null]],
    [accept, 'generation', [0, -1, 1.5, '9']],
    [end, 'ok', [1, 'true', null]],
    [end, 'session', [-1, 0.5, 2 ** 53, '1']],
  ];
  for (const [mail, field, values] of wrong) {
    const accepted = values.filter((value) => decode({ ...mail, [field]: value }) !== null);
    t.strictSame(accepted, [], `${field} of ${mail.type}`);
  }
  for (const value of [null, 7, 'end', true, [], [end]]) t.equal(decode(value), null, JSON.stringify(value));
});

void t.test('truncated input is refused, and corrupted input never throws', async (t) => {
  const random = new Random(1);
  for (const mail of messages) {
    const bytes = encodeLastSync('inbox' in mail ? { ...mail, inbox: inbox.subarray(0, 4) } : mail);
    t.ok(
      [...bytes.keys()].every((length) => decodeLastSync(bytes.subarray(0, length)) === null),
      mail.type,
    );
    t.doesNotThrow(() => {
      for (let i = 0; i < 2000; i++)
        decodeLastSync(bytes.with(random.below(bytes.length), random.below(256)));
    });
  }
});
