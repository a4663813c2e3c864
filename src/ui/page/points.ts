/** The table of backup points, newest first. */
import type { PointsView, PointView } from '../schemas.js';
import { badge, html, part, show } from './dom.js';
import { clock, duration, size } from './format.js';
import type { Poll } from './poll.js';

/** The card is hidden for a VM without a schedule. */
export function drawPoints({ last, problem }: Poll<PointsView>): void {
  part('repository').hidden = last === null || (last.points === null && last.error === null);
  if (last === null) return;
  const { points, total, error, now } = last;
  const failure = problem ?? (error && `${error.code}: ${error.message}`);
  const isCut = failure === null && points !== null && points.length < total;
  show(part('points-note'), isCut ? `The newest ${points.length} of ${total}` : null);
  show(part('points-error'), failure && `Not listed: ${failure}`);
  show(part('points'), failure === null ? pointTable(points ?? [], now) : null);
}

function pointTable(points: readonly PointView[], now: string): Element {
  if (points.length === 0) return html('p', { class: 'muted' }, 'No points yet');
  const heads = ['Time', 'Age', 'Kind', 'Consistency', 'Size', 'Verified', 'Note'];
  return html(
    'table',
    {},
    html('thead', {}, html('tr', {}, ...heads.map((head) => html('th', {}, head)))),
    html('tbody', {}, ...points.toReversed().map((point) => pointRow(point, now))),
  );
}

function pointRow(point: PointView, now: string): Element {
  const { at, kind, consistency, bytes, verifiedAt, crashReason, problem } = point;
  const verified =
    verifiedAt === null ? badge('not yet', 'none') : badge(`${age(verifiedAt, now)} ago`, 'good');
  return html(
    'tr',
    {},
    html('td', { class: 'muted', title: at }, clock(at)),
    html('td', {}, age(at, now)),
    html('td', {}, kind ?? '?'),
    html('td', {}, crashReason === null ? (consistency ?? '?') : badge('crash', 'warn')),
    html('td', {}, bytes === null ? '?' : size(bytes)),
    html('td', {}, problem === null ? verified : badge('damaged', 'bad')),
    html('td', {}, problem ?? crashReason),
  );
}

/** A wrong clock may have stamped a time in the future. */
function age(time: string, now: string): string {
  const ms = Date.parse(now) - Date.parse(time);
  if (Math.abs(ms) < 60_000) return '< 1 min';
  return `${ms < 0 ? '-' : ''}${duration(Math.abs(ms))}`;
}
