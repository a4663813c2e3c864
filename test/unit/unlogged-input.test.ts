/** Input that was cut from the log stays with a guest, and with its checkpoints, until its primary has committed a set. */
import t from 'tap';

import { UnloggedInput } from '../../src/guest/unlogged-input.js';

void t.test('after a cut, only a set of its own or another guest ends it', async (t) => {
  const ends = (event: (input: UnloggedInput) => void): boolean => {
    const input = new UnloggedInput();
    input.logCut();
    event(input);
    return !input.isPossible;
  };
  t.notOk(ends((input) => input.setCommitted(4, false)));
  t.ok(ends((input) => input.setCommitted(4, true)));
  t.ok(ends((input) => input.booted()));
  t.ok(ends((input) => input.loads(4, 4)));
});

void t.test('a checkpoint passes it on until its source has committed a set', async (t) => {
  const input = new UnloggedInput();
  input.loads(4, 3);
  input.setCommitted(5, false);
  t.ok(input.isPossible, "another primary's set may name members that lack it");
  input.loads(6, 5);
  input.setCommitted(6, false);
  t.notOk(input.isPossible);
});
