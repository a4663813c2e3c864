/** Whose tap hears the VM's network. */
import t from 'tap';

import { LanWatch } from '../../src/engine/vm/lan-watch.js';

t.test('a tap that is silent while others hear something', (t) => {
  const watch = new LanWatch({ deafMs: 1000, framesMin: 3 }, 0);
  for (const member of [0, 1, 2]) watch.recordFrames(member, 10, 0);
  t.same(watch.receivingInstead(0, 5000), [], 'where nobody says anything nobody is missed');
  watch.recordFrames(1, 12, 5000);
  watch.recordFrames(2, 11, 5000);
  t.same(watch.receivingInstead(0, 5100), [], 'two frames may have got lost');
  watch.recordFrames(2, 20, 5400);
  watch.recordFrames(1, 15, 5400);
  t.same(watch.receivingInstead(0, 5500), [2, 1]);
  t.same(watch.receivingInstead(1, 5500), []);
  watch.recordFrames(0, 11, 5600);
  t.same(watch.receivingInstead(0, 6700), [], 'it hears again');
  watch.recordFrames(2, 30, 7600);
  t.same(watch.receivingInstead(0, 7900), [], 'a report may come as late as that');
  watch.recordFrames(2, 31, 8000);
  t.same(watch.receivingInstead(0, 8100), [2]);
  // A burst ends, and the others tell of it late.
  watch.recordFrames(0, 100, 9000);
  watch.recordFrames(2, 140, 9100);
  watch.recordFrames(1, 140, 9100);
  t.same(watch.receivingInstead(0, 10500), [], 'all have heard the same');
  watch.recordFrames(2, 144, 10200);
  watch.recordFrames(2, 145, 10600);
  t.same(watch.receivingInstead(0, 10700), [2]);
  watch.gone(2);
  t.same(watch.receivingInstead(0, 10700), []);
  t.end();
});

t.test('a peer whose reports are late is not silent', async (t) => {
  const watch = new LanWatch({ deafMs: 1000, framesMin: 3 }, 0);
  for (const member of [0, 1]) watch.recordFrames(member, 0, 0);
  // After a quiet boot, the first clients ask for the VM's address.
  watch.recordFrames(0, 2, 5000);
  watch.recordFrames(0, 3, 5400);
  watch.recordFrames(1, 0, 5450);
  t.same(watch.receivingInstead(1, 5500), [], 'that report was under way');
  t.same(watch.receivingInstead(1, 6500), [], 'it has not reported since');
  watch.recordFrames(1, 0, 6500);
  t.same(watch.receivingInstead(1, 6500), [0]);
});
