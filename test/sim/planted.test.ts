/** Faults that are planted into the release of output are each found, by the checker that is there for it. */
import t, { type Test } from 'tap';

import { InSyncSet } from '../../src/guest/in-sync.js';
import { BackupsCore } from '../../src/backups/core.js';
import { SetEntries } from '../../src/backups/set-entries.js';
import { messageOf } from '../../src/lib/errors.js';
import type { ReleaseMode } from '../../src/lib/release-mode.js';
import { shareOf } from '../support/rounds.js';
import { exchange } from './exchange.js';
import { Life } from './life.js';

const seeds = 20;
const mishaps = 4;
const wholeMs = 4000;

/** What the first life that a checker ends is ended by; null: none is. */
async function found(test: Test, release: ReleaseMode, lives = seeds): Promise<string | null> {
  for (let seed = 1; seed <= lives; seed++) {
    const life = new Life(test, seed, release);
    try {
      await life.pass(wholeMs, true, life.whole);
      for (let count = 0; count < mishaps && life.whole(); count++) {
        await life.pass(100);
        await life.mishap();
        await life.pass(wholeMs, true, life.whole);
      }
    } catch (error) {
      return `${messageOf(error)}, with seed ${seed}`;
    }
  }
  return null;
}

interface Fault {
  readonly name: string;
  readonly finds: RegExp;
  readonly modes?: readonly ReleaseMode[];
  /** Returns what takes it out again. */
  readonly plant: () => () => void;
}

const faults: readonly Fault[] = [
  {
    name: 'output is released before the entry that it relies on',
    finds: /^output released before its entry/,
    plant: () => exchange(SetEntries.prototype, 'become', () => () => true),
  },
  {
    name: 'a member is elected that is out of the in-sync set',
    finds: /^no rollback: a member out of the in-sync set serves/,
    plant: () => exchange(InSyncSet.prototype, 'membership', () => () => 'in'),
    // Where guests answer alike, one that is out of the set knows as much.
    modes: ['synchronised'],
  },
  {
    name: 'a copy counts before it is one',
    finds: /^a copy counted before it was one/,
    plant: () =>
      exchange(
        BackupsCore.prototype,
        'step',
        (step) =>
          function (this: BackupsCore, event, effects) {
            step.call(this, event, effects);
            if (event.type === 'captured')
              step.call(this, { ...event, type: 'loaded', covered: Number.MAX_SAFE_INTEGER }, effects);
          },
      ),
    modes: ['synchronised'],
  },
  {
    name: 'a member counts that has said nothing since it was copied',
    finds: /^a copy counted before it was one/,
    plant: () =>
      exchange(
        BackupsCore.prototype,
        'step',
        (step) =>
          function (this: BackupsCore, event, effects) {
            step.call(
              this,
              event.type === 'loaded' ? { ...event, covered: Number.MAX_SAFE_INTEGER } : event,
              effects,
            );
          },
      ),
    modes: ['compared'],
  },
];

for (const mode of ['synchronised', 'compared'] as const) {
  void t.test(`${mode}: without a fault nothing is found`, async (t) => {
    t.equal(await found(t, mode, shareOf(seeds)), null);
  });
  for (const { name, finds, plant, modes = [mode] } of faults) {
    if (!modes.includes(mode)) continue;
    void t.test(`${mode}: ${name}`, async (t) => {
      const takeOut = plant();
      t.teardown(takeOut);
      t.match(await found(t, mode), finds);
    });
  }
}
