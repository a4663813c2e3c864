/** A VM's backups and snapshots: the schedule, and the points, newest first. */
import type { PointsView, PointView, VmView } from '../schemas.js';
import type { Button } from './actions.js';
import { badge, type Child, html, part, show, table } from './dom.js';
import { age, clock, falconCommand, sentence, size } from './format.js';
import type { Poll } from './poll.js';
import { command } from './summary.js';

export function lastBackup({ state, ageMs }: NonNullable<VmView['schedule']>): Element {
  if (state === 'none') return badge('none scheduled', 'warn');
  const last = ageMs === null ? 'none yet' : `${age(ageMs)} ago`;
  return state === 'ok'
    ? html('span', {}, last)
    : badge(`${last}; ${state === 'failed' ? 'the next has failed' : 'overdue'}`, 'bad');
}

export function scheduleFacts({ schedule, backups, name }: VmView, { last }: Poll<PointsView>): Child[] {
  if (schedule?.state === 'none')
    return [
      html('p', { class: 'short' }, 'No backup is scheduled'),
      html('p', {}, 'Replicas repeat every write, also a mistaken one. To keep earlier states, run:'),
      command(falconCommand('schedule', name, '--to', 'TARGET')),
    ];
  const newest = last?.points?.at(-1);
  const listedAgeMs = last && newest ? Date.parse(last.now) - Date.parse(newest.at) : null;
  const ageMs = schedule === null ? listedAgeMs : schedule.ageMs;
  const none = schedule === null ? 'The schedule is not known' : 'No backup has succeeded yet';
  const trouble = schedule !== null && schedule.state !== 'ok' ? badge(schedule.state, 'bad') : null;
  return [
    html('p', { class: 'short line' }, ageMs === null ? none : `Last backup ${age(ageMs)} ago`, trouble),
    ...(backups ?? []).map((line) => html('p', { class: 'muted' }, sentence(line))),
  ];
}

/** The panel is hidden for a VM without a repository. */
export function drawPoints({ last, problem }: Poll<PointsView>, button: Button): void {
  part('repository').hidden = last === null || (last.points === null && last.error === null);
  if (last === null) return;
  const { points, total, unread, error, now } = last;
  const failure = problem ?? (error && `${error.code}: ${error.message}`);
  const isCut = failure === null && points !== null && points.length < total;
  show(part('points-note'), isCut ? `The newest ${points.length} of ${total}` : null);
  show(
    part('points-error'),
    failure === null ? unread.map(sentence).join(' ') || null : `Not listed: ${failure}`,
  );
  show(part('points'), failure === null ? pointTable(points ?? [], now, button) : null);
}

function pointTable(points: readonly PointView[], now: string, button: Button): Element {
  if (points.length === 0) return html('p', { class: 'muted' }, 'No points yet');
  const heads = [
    'Time',
    'Snapshot',
    'Age',
    'Kind',
    'Consistency',
    'Size',
    'Verified',
    'Stored',
    'Note',
    'Action',
  ];
  return table(
    heads,
    points.toReversed().map((point) => cellsOf(point, now, button)),
    'Note',
  );
}

function cellsOf(point: PointView, now: string, button: Button): Child[] {
  const { name, label, at, kind, consistency, bytes, verifiedAt, storedIn, crashReason, problem } = point;
  const since = (time: string): string => age(Date.parse(now) - Date.parse(time));
  const verified = verifiedAt === null ? badge('not yet', 'none') : badge(`${since(verifiedAt)} ago`, 'good');
  return [
    html('span', { title: at }, clock(at)),
    label && html('strong', {}, label),
    since(at),
    kind ?? '?',
    crashReason === null ? (consistency ?? '?') : badge('crash', 'warn'),
    bytes === null ? '?' : size(bytes),
    problem === null ? verified : badge(storedIn.length === 0 ? 'missing' : 'damaged', 'bad'),
    storedIn.join(', '),
    problem ?? crashReason,
    problem === null ? button('revert', name, label ?? `the backup of ${clock(at)}`) : null,
  ];
}
