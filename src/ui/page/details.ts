/** Each replica's own view of the consensus, for those who debug replication. */
import type { HostView, VmView } from '../schemas.js';
import { badge, type Child, html, table, type Tone } from './dom.js';
import { age, shortVersions } from './format.js';

const pathTones: Readonly<Record<string, Tone>> = { active: 'good', down: 'bad' };

export function replicaTables({ hosts }: VmView): Child[] {
  const heads = ['Host', 'Role', 'Guest', 'View', 'Commit', 'Lag', 'Daemon uptime', 'Version'];
  const paths = hosts.flatMap(({ name, replica }) =>
    (replica?.paths ?? []).map(({ peer, to, fabric, state }) => [
      `${name} to ${peer}`,
      to,
      fabric,
      badge(state, pathTones[state] ?? 'none'),
    ]),
  );
  return [
    table(heads, hosts.map(cellsOf)),
    html(
      'p',
      { class: 'muted' },
      'The view grows with each election. Commit is the last log entry that a majority has stored. ' +
        'Lag counts the committed entries that a guest has not received.',
    ),
    paths.length === 0 ? null : table(['Path', 'Address', 'Fabric', 'State'], paths),
  ];
}

function cellsOf({ name, replica, error }: HostView): Child[] {
  if (replica === null)
    return [name, ...Array<string>(6).fill(''), error && `${error.code}: ${error.message}`];
  const { role, passive, guest, view, commitOp, lagOps, uptimeMs, version } = replica;
  return [
    name,
    `${passive ? 'passive ' : ''}${role}`,
    guest === 'filling' ? 'syncing' : guest,
    ...[view, commitOp, lagOps].map((count) => count.toLocaleString('en')),
    age(uptimeMs),
    html('span', { title: version }, shortVersions(version)),
  ];
}
