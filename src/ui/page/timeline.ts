/** The table of events, newest first. */
import type { EventView } from '../schemas.js';
import { badge, html } from './dom.js';
import type { Tone } from './dom.js';
import { clock, duration } from './format.js';

const tones: Readonly<Record<string, Tone>> = {
  protected: 'good',
  degraded: 'warn',
  unprotected: 'bad',
  failover: 'accent',
  election: 'accent',
};

export function eventTable(events: readonly EventView[]): Element {
  if (events.length === 0) return html('p', { class: 'muted' }, 'No events');
  const heads = ['Time', 'Host', 'Event', 'Duration', 'Detail'].map((head) => html('th', {}, head));
  return html(
    'table',
    {},
    html('thead', {}, html('tr', {}, ...heads)),
    html('tbody', {}, ...events.toReversed().map(eventRow)),
  );
}

function eventRow({ at, node, event, severity, durationMs, detail, reason }: EventView): Element {
  const tone = tones[event] ?? (severity === 'corrected' ? 'none' : severity === 'fatal' ? 'bad' : 'warn');
  return html(
    'tr',
    {},
    html('td', { class: 'muted', title: at }, clock(at)),
    html('td', {}, node),
    html('td', {}, badge(event, tone)),
    html('td', {}, durationMs === null ? '' : durationMs === 0 ? '< 1 ms' : duration(durationMs)),
    html('td', {}, detail, html('span', { class: 'muted' }, reason === '' ? '' : ` · ${reason}`)),
  );
}
