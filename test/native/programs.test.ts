/** Every case of the native test programs. long/simulator/native runs the randomised ones for all their rounds. */
import t from 'tap';

import { parseTap, testPrograms } from './programs.js';

void t.test('a program that breaks off is a failure', (t) => {
  t.same(parseTap('TAP version 14\n# x.cc:1: a == b\nnot ok 1 - a\nok 2 - b # SKIP no disk\n'), {
    cases: [
      { name: 'a', ok: false, skipped: '', comments: ['x.cc:1: a == b'] },
      { name: 'b', ok: true, skipped: 'no disk', comments: [] },
    ],
    planned: null,
  });
  t.end();
});

testPrograms({
  FALCON_FEWER_ROUNDS: '1',
  FALCON_WAKE_RACES: '100000',
  FALCON_FUZZ_STATES: '30',
  FALCON_FUZZ_MUTATIONS: '400',
  FALCON_FUZZ_ROUNDS: '375000',
  FLOW_SEEDS: '40',
  FALCON_FUZZ_RECORDS: '99',
});
