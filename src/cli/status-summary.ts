/**
 * The output of `falcon status`: for each host its role, whether it is eligible for a failover, and what is
 * wrong.
 */
import type { ClusterPlace } from '../api/directory/cluster.js';
import { memberIn, verdictOf } from '../api/admin/protection.js';
import type { GuestState, ReplicaStatus, StatusRow } from '../api/admin/status.js';
import type { MemberStanding, MemberVerdict } from '../guest/verdict.js';
import { scheduleLines } from '../operations/observe/schedule-text.js';
import { leaderOf } from '../operations/observe/survival.js';
import { usageLines } from '../operations/observe/usage-text.js';
import { progressText } from '../operations/observe/wait-reasons.js';
import { answered } from '../operations/replicas.js';
import { aligned } from './columns.js';
import { pathLines } from './paths-printer.js';
import { headLines, roleCell, troubleLines, waitingHeals } from './status-printer.js';

const widthMax = 100;
const titles = ['NODE', 'ROLE', 'IN SYNC', 'READY', 'GUEST', 'PROBLEM'];

const guestTexts: Readonly<Record<GuestState, string>> = {
  none: '-',
  booting: 'booting',
  ready: 'running',
  filling: 'syncing',
  frozen: 'frozen',
  lost: 'lost',
  adopted: 'adopted',
};

const problemTexts: Readonly<Partial<Record<MemberStanding, string>>> = {
  syncing: 'not synced yet',
  faulty: 'its guest is faulty',
  'no-guest': 'it has no guest',
  unreachable: 'the primary cannot reach it',
};

/** `verdictSource`: the status that has the primary's verdict; null: there is none. */
export function statusSummary(
  { config, directory }: ClusterPlace,
  rows: readonly StatusRow[],
  verdictSource: ReplicaStatus | null,
): string[] {
  const cells = rows.map((row) => cellsOf(row, verdictSource));
  const table = aligned([titles, ...cells]);
  const isLong = (index: number): boolean => table[index + 1]!.length > widthMax;
  const fitted = cells.map((row, index) => (isLong(index) ? row.with(-1, 'see below') : row));
  const backups =
    verdictSource?.schedule === undefined ? [] : scheduleLines(verdictSource.schedule).slice(0, 1);
  const usage =
    verdictSource?.usage === undefined ? [] : usageLines(verdictSource.usage, leaderOf(verdictSource));
  return [
    ...[...headLines(config, rows).slice(0, -1), ...usage, ...backups, ''].flatMap(folded),
    ...aligned([titles, ...fitted]),
    ...pathLines(rows),
    ...[
      ...cells.flatMap((row, index) => (isLong(index) ? [`${row[0]}: ${row.at(-1)}`] : [])),
      ...troubleLines(directory, rows),
      ...answered(rows).flatMap(linkFaults),
      ...answered(rows).flatMap(waitingHeals),
    ].flatMap(folded),
  ];
}

/**
 * Breaks a long line at spaces. A command at its end is not broken, to be pasted. No line gets `primary` as
 * its second word, which scripts look for.
 */
export function folded(line: string): string[] {
  const [, prose = line, command] = /^(.*?[.:]) ((?:Run: )?(?:falcon|ip netns) .*)$/.exec(line) ?? [];
  const words = [...splitWords(prose), ...(command === undefined ? [] : [command])];
  const lines = [words.shift()!];
  for (const word of words) {
    if (lines.at(-1)!.length + 1 + word.length > widthMax) lines.push(`  ${word}`);
    else lines.push(`${lines.pop()} ${word}`);
  }
  return lines;
}

function splitWords(text: string): string[] {
  return text.split(/ (?!(?:\S+ )?primary(?: |$))/);
}

function cellsOf(row: StatusRow, verdictSource: ReplicaStatus | null): string[] {
  const [role, guest] = 'error' in row ? [row.error.code, '-'] : [roleCell(row), guestCell(row)];
  if (verdictSource === null) return [row.node, role, '?', '?', guest, 'no primary responds'];
  const verdict = verdictOf(verdictSource);
  const member = memberIn(verdict, row.node);
  const { standing, votes, reason } = member;
  const inSync = standing === 'witness' ? '-' : yesOrNo(standing === 'in-sync');
  const ready = yesOrNo(votes && reason === undefined && standing !== 'faulty');
  const isStopped = verdict.outage === 'stopped' && standing === 'no-guest';
  return [row.node, role, inSync, ready, guest, isStopped ? '-' : problemOf(member, verdictSource)];
}

function yesOrNo(holds: boolean): string {
  return holds ? 'yes' : 'no';
}

function guestCell({ guest }: ReplicaStatus): string {
  return guest.state === 'ready' && guest.passive === true ? 'passive' : guestTexts[guest.state];
}

function problemOf(
  { node, standing, votes, reason }: MemberVerdict<string>,
  { sync, protection }: ReplicaStatus,
): string {
  if (reason !== undefined) return `${reason.code}: ${reason.detail}`;
  if (protection?.disksDiffer?.includes(node) === true)
    return "DISKS_DIFFER: its disks differ from the primary's";
  if (standing === 'syncing' && sync.active?.peer === node) return `syncing${progressText(sync.active)}`;
  return problemTexts[standing] ?? (votes ? '-' : 'it does not follow the log');
}

/** Link faults that do not recover by themselves. */
function linkFaults({ node, peers }: ReplicaStatus): string[] {
  return peers.flatMap(({ name, state, refused, trouble }) => {
    if (state === 'down' && refused != null)
      return `${node} refuses ${name}: ${refused.code}: ${refused.detail}`;
    if (state === 'lost' && trouble != null)
      return `${node} cannot replicate the log to ${name}: ${trouble.code}: ${trouble.detail}`;
    return [];
  });
}
