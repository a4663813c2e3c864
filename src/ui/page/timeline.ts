/** The table of events, newest first. */
import type { EventView } from '../schemas.js';
import { badge, type Child, html, table, type Tone } from './dom.js';
import { clock, duration, shortVersions } from './format.js';

const tones: Readonly<Record<string, Tone>> = {
  protected: 'good',
  degraded: 'warn',
  unprotected: 'risk',
  failover: 'accent',
  election: 'accent',
};

export function eventTable(events: readonly EventView[]): Element {
  if (events.length === 0) return html('p', { class: 'muted' }, 'No events');
  return table(['Time', 'Host', 'Event', 'Duration', 'Detail'], events.toReversed().map(cellsOf));
}

function cellsOf({ at, node, event, severity, durationMs, detail, reason }: EventView): Child[] {
  const tone = tones[event] ?? (severity === 'corrected' ? 'none' : severity === 'fatal' ? 'bad' : 'warn');
  const why = reason === '' ? '' : ` · ${event === 'start' ? shortVersions(reason) : reason}`;
  return [
    html('span', { class: 'muted', title: at }, clock(at)),
    node,
    badge(event, tone),
    durationMs === null ? '' : durationMs === 0 ? '< 1 ms' : duration(durationMs),
    html('span', {}, detail, html('span', { class: 'muted' }, why)),
  ];
}
