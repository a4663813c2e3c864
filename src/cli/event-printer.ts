/** The timeline as a table. Its columns have fixed widths, so that lines printed later fit under the heading. */
import type { EventRecord } from '../api/admin/events.js';
import { oneLine } from '../lib/one-line.js';
import { formatDuration } from '../lib/units.js';
import { aligned } from './columns.js';

/** The heading, then a line for each event. `nodes`: all whose events may follow. */
export function eventTable(events: readonly EventRecord[], nodes: readonly string[]): string[] {
  const widths = [24, Math.max(4, ...nodes.map(({ length }) => length)), 12, 11, 8];
  const rows = events.map((event) => {
    const { at, node, source, decision, detail, reason } = event;
    return [at, node, source, decision, durationCell(event), `${detail}: ${reason}`];
  });
  return aligned([['TIME', 'NODE', 'SOURCE', 'EVENT', 'DURATION', 'DETAIL'], ...rows], widths).map((line) =>
    oneLine(line),
  );
}

/** For a decision of the guard, the time from the observation to the decision. */
function durationCell({ durationMs, afterMs }: EventRecord): string {
  if (durationMs === undefined && afterMs === 0) return '-';
  const ms = Math.round(durationMs ?? afterMs);
  return ms < 10_000 ? `${ms} ms` : formatDuration(ms);
}
