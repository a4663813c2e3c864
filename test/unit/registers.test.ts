/** The checker of what clients saw of shared keys, against trying every order. */
import t from 'tap';

import { contradictions, type Operation } from '../../cluster/demo/registers.js';
import { Random } from '../../src/lib/random.js';

/** True if some order of the operations, each within its time, explains every read. */
function possible(operations: readonly Operation[], value: string | null = null): boolean {
  const must = operations.filter(({ endMs }) => endMs !== null);
  if (must.length === 0) return true;
  const firstEnd = Math.min(...must.map(({ endMs }) => endMs!));
  return operations.some((one, i) => {
    if (one.startMs > firstEnd || (one.kind === 'read' && one.value !== value)) return false;
    return possible(operations.toSpliced(i, 1), one.kind === 'write' ? one.value : value);
  });
}

const write = (value: string, startMs: number, endMs: number | null): Operation => ({
  key: 'k',
  kind: 'write',
  value,
  startMs,
  endMs,
});
const read = (value: string | null, startMs: number, endMs: number): Operation => ({
  ...write('', startMs, endMs),
  kind: 'read',
  value,
});

t.test('what cannot have happened is said', (t) => {
  t.same(contradictions([write('a', 0, 1), read('a', 2, 3), write('b', 4, 5), read('b', 6, 7)]), []);
  t.match(contradictions([write('a', 0, 1), write('b', 2, 3), read('a', 4, 5)]), [
    /"b" was written, and "a"/,
  ]);
  t.match(contradictions([write('a', 0, 1), read(null, 2, 3)]), [/"a" was written, and nothing/]);
  t.match(contradictions([read('a', 0, 1)]), [/never written/]);
  t.match(contradictions([read('a', 0, 1), write('a', 2, 3)]), [/before it was written/]);
  t.same(contradictions([write('a', 0, null), read('a', 2, 3)]), [], 'without a reply it may have happened');
  t.same(contradictions([write('a', 0, null), read(null, 2, 3)]), [], 'or not');
  t.end();
});

t.test('it agrees with trying every order', (t) => {
  const random = new Random(17);
  let wrong = 0;
  for (let round = 0; round < 4000; round++) {
    const history: Operation[] = [];
    const values = ['a', 'b', 'c'];
    // No two times are equal: what happens at the same instant has no order.
    const times = Array.from({ length: 12 }, (_, i) => i).sort(() => random.float() - 0.5);
    for (let i = 0; i < 6; i++) {
      const [x, y] = [times[2 * i]!, times[2 * i + 1]!];
      const [startMs, endMs] = [Math.min(x, y), Math.max(x, y)];
      const value = random.chance(0.5) ? values.pop() : undefined;
      if (value !== undefined) history.push(write(value, startMs, random.chance(0.2) ? null : endMs));
      else history.push(read(random.pick([null, 'a', 'b', 'c']), startMs, endMs));
    }
    const found = contradictions(history);
    if ((found.length === 0) !== possible(history)) {
      t.fail(JSON.stringify({ history, found }));
      break;
    }
    if (found.length > 0) wrong++;
  }
  t.ok(wrong > 400 && wrong < 3900, `${wrong} of 4000 could not have happened`);
  t.end();
});
