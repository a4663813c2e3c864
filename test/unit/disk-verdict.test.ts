/** Whose disk is damaged. */
import t from 'tap';

import type { DiskCheckResult } from '../../src/api/admin/status.js';
import { judgeDisks } from '../../src/operations/check/disk-verdict.js';

function result(target: string, places: readonly number[], pages = places.length): DiskCheckResult {
  const first = places.map((place) => ({ disk: 'disk0', byte: 4096 * place }));
  return { source: 'h1', target, pages, first, durationMs: 1 };
}

const day = 24 * 3_600_000;
/** h1 was there first, and the others were filled from it at once. */
const filled = new Map([
  ['h1', 0],
  ['h2', 100 * day],
  ['h3', 100 * day + 60_000],
]);

t.test('a third copy tells whose place is damaged', (t) => {
  const verdict = (...results: DiskCheckResult[]): unknown => judgeDisks(results, filled);
  t.same(verdict(result('h2', []), result('h3', [])), { damaged: [], open: [] });
  t.same(verdict(result('h2', [5]), result('h3', [])), { damaged: ['h2'], open: [] });
  t.same(verdict(result('h2', [5]), result('h3', [5])), { damaged: ['h1'], open: [] });
  t.same(verdict(result('h2', [5, 9]), result('h3', [9])), { damaged: ['h2', 'h1'], open: [] });
  t.same(verdict(result('h2', [5])), { damaged: [], open: ['h2'] }, 'two copies');
  const [one, other] = [result('h2', [5]), result('h3', [])];
  const far = new Map([...filled].filter(([host]) => host !== 'h3'));
  t.same(judgeDisks([one, other], far), { damaged: [], open: ['h2'] }, 'one that cannot be asked');
  t.end();
});

t.test('one that was filled from the other since tells nothing', (t) => {
  const refilled = new Map([...filled, ['h3', 200 * day]]);
  const verdict = (...results: DiskCheckResult[]): unknown => judgeDisks(results, refilled);
  // h3 may have the damage from h1.
  t.same(verdict(result('h2', [5]), result('h3', [])), { damaged: [], open: ['h2'] });
  t.same(verdict(result('h2', []), result('h3', [5])), { damaged: ['h3'], open: [] });
  // Or from h2, when that one led.
  t.same(verdict(result('h2', [5]), result('h3', [5])), { damaged: [], open: ['h2', 'h3'] });
  const compared = new Map(['h1', 'h2', 'h3'].map((host) => [host, 300 * day]));
  const again = judgeDisks([result('h2', [5]), result('h3', [])], compared);
  t.same(again, { damaged: ['h2'], open: [] }, 'until all were found equal');
  t.end();
});

t.test('of five copies three cannot be outvoted by one', (t) => {
  const results = ['h2', 'h3', 'h4'].map((target) => result(target, [5]));
  const equalAt = new Map([...filled, ['h4', 100 * day], ['h5', 200 * day]]);
  t.same(judgeDisks([...results, result('h5', [])], equalAt).damaged, ['h1', 'h5']);
  t.end();
});

t.test('lists that are cut off tell nothing of what is behind', (t) => {
  t.same(judgeDisks([result('h2', [5]), result('h3', [1, 2], 900)], filled), {
    damaged: ['h3'],
    open: ['h2'],
  });
  t.end();
});
