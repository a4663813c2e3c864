/** Events for the limits that a guest meets. */
import t from 'tap';

import { LimitWatch } from '../../src/daemon/observe/limit-watch.js';
import { bounds } from '../../src/lib/bounds.js';

void t.test('the primary reports a limit at once, and then at intervals with a count', async (t) => {
  const state = { primary: false, counters: { 'flows.forged': 5, 'flows.refusedFull': 0 } };
  const told: string[] = [];
  const watch = new LimitWatch({
    counters: () => state.counters,
    isPrimary: () => state.primary,
    record: ({ detail }) => void told.push(detail),
  });
  const after = (now: number, forged: number, refused: number): string[] => {
    state.counters = { 'flows.forged': forged, 'flows.refusedFull': refused };
    watch.look(now);
    return told.splice(0);
  };
  t.same(after(0, 5, 0), [], "a backup's guest is not heard");
  state.primary = true;
  t.same(after(1, 5, 0), []);
  t.same(after(2, 7, 0), ['2 frames of the guest were dropped']);
  t.same(after(3, 10, 4), ['4 connections were reset']);
  t.same(after(2 + bounds.limitQuietMs, 10, 4), ['3 frames of the guest were dropped']);
});
