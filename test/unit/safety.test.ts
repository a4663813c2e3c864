/** What the log and members say of lease times and durability, as earlier releases said it and as they do not know it. */
import t from 'tap';

import { defaultTiming } from '../../src/api/config/config.js';
import {
  applied,
  decodeSafetyEntry,
  decodeSafetyState,
  durabilityVersion,
  encodeSafetyEntry,
  encodeSafetyState,
  type SafetyEntry,
  safetyOf,
  type SafetyState,
} from '../../src/consensus/safety.js';

const onDisk = safetyOf({ timing: defaultTiming, durability: 'disk' });
const inMemory = { ...onDisk, durability: 'memory' } as const;
const slow = { ...onDisk, leaseMs: 90 };
const start: SafetyState = { count: 3, inForce: onDisk, next: null, version: 0 };
const times = [5, 40, 2, 60, 120];

void t.test('a change of times alone is written as every release reads it', (t) => {
  const entry: SafetyEntry = { step: 'announce', count: 4, from: onDisk, to: slow };
  const written = encodeSafetyEntry(entry);
  t.same(written, [0, 4, ...times, ...times.with(1, 90)]);
  t.same(decodeSafetyEntry(written, 'disk'), entry);
  const state = applied(start, entry);
  t.same(encodeSafetyState(state), [4, ...times, ...times.with(1, 90)]);
  t.same(decodeSafetyState(encodeSafetyState(state), 'disk'), state);
  const ofMemory = { ...start, inForce: inMemory };
  t.same(decodeSafetyState(encodeSafetyState(ofMemory), 'memory'), ofMemory, 'as this member has it');
  t.end();
});

void t.test('who reads of another durability must know the version that brought it', (t) => {
  const entry: SafetyEntry = { step: 'announce', count: 4, from: onDisk, to: inMemory };
  t.same(decodeSafetyEntry(encodeSafetyEntry(entry), 'disk'), entry);
  const changing = applied(start, entry);
  t.equal(changing.version, durabilityVersion);
  const changed = applied(changing, { step: 'adopt', count: 4 });
  t.match(changed, { inForce: { durability: 'memory' }, next: null, version: durabilityVersion });
  for (const state of [changing, changed, applied(changing, { step: 'keep', count: 4 })])
    t.same(decodeSafetyState(encodeSafetyState(state), 'disk'), state);
  t.end();
});

void t.test('what cannot be read is none', (t) => {
  const whole = encodeSafetyState({ ...start, version: durabilityVersion });
  for (const value of [
    null,
    [],
    [1],
    whole.slice(0, -1),
    [...whole, 1],
    whole.with(-1, 7),
    whole.with(0, -1),
  ])
    t.equal(decodeSafetyState(value, 'disk'), null, JSON.stringify(value));
  const entry = encodeSafetyEntry({ step: 'announce', count: 4, from: onDisk, to: inMemory });
  for (const value of [null, [9, 1], [0, 4], entry.slice(0, -1), entry.with(-1, 7), [1, 4, 5]])
    t.equal(decodeSafetyEntry(value, 'disk'), null, JSON.stringify(value));
  t.end();
});
