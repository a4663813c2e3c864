/** The table of paths in `falcon status`. */
import type { StatusRow } from '../api/admin/status.js';
import { pairPaths } from '../operations/observe/path-text.js';
import { answered } from '../operations/replicas.js';
import { aligned } from './columns.js';

/** None if every pair has only one path. */
export function pathLines(rows: readonly StatusRow[]): string[] {
  const cells = pairPaths(answered(rows)).flatMap(({ node, peer, paths }) =>
    paths.map(({ from, to, fabric, state, roundTripMs }) => [
      `${node}-${peer}`,
      from,
      to,
      fabric,
      state,
      roundTripMs === null ? '-' : `${roundTripMs} ms`,
    ]),
  );
  return cells.length === 0
    ? []
    : ['', ...aligned([['PATH', 'FROM', 'TO', 'FABRIC', 'STATE', 'ROUND TRIP'], ...cells])];
}
