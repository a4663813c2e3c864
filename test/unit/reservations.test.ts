/** What one command has chosen on a host, no other command gets. */
import { join } from 'node:path';
import t from 'tap';

import { Reservations, type Choice } from '../../src/hosts/reservations.js';
import { temporaryDirectory } from '../support/directory.js';

const port = (value: number): Choice => ({ kind: 'port', value: String(value) });

t.test('a reservation excludes other sessions until its own ends', (t) => {
  const folder = join(temporaryDirectory(t), 'reserved');
  const stored: Choice[] = [];
  const [one, other] = [new Reservations(folder, () => stored), new Reservations(folder, () => stored)];
  t.teardown(() => [one, other].forEach((session) => session.release()));
  t.same([one.reserve(port(7400)), one.reserve(port(7400))], [true, true], 'it can be repeated');
  t.same([other.reserve(port(7400)), other.reserve(port(7401))], [false, true]);
  t.ok(other.reserve({ kind: 'name', value: '7400' }), 'a name is no port');
  t.ok(one.reserve({ kind: 'name', value: '../shop' }), 'nor a path');
  stored.push(port(7400));
  one.release();
  t.notOk(other.reserve(port(7400)), 'the first command has stored its VM meanwhile');
  t.ok(other.reserve({ kind: 'name', value: '../shop' }), 'what it has not stored is free again');
  t.end();
});

t.test('a session cannot use up the descriptors of its host', (t) => {
  const session = new Reservations(join(temporaryDirectory(t), 'reserved'), () => []);
  t.teardown(() => session.release());
  t.throws(() => Array.from({ length: 257 }, (_, index) => session.reserve(port(index))), {
    code: 'REQUEST_INVALID',
  });
  t.end();
});
