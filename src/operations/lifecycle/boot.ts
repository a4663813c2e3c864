/** Ending the VM's wait for members that may have its newest state. Their state is discarded. */
import { hasRunningGuest } from '../../api/admin/protection.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { AwaitedMember, ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import type { Confirm, Output } from '../output.js';
import { answered, fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { awaitedLine } from '../observe/wait-reasons.js';

export interface BootParams {
  /** Stop waiting for this member alone; null: for all. */
  readonly node: string | null;
  /** The member whose guest or disks to continue from; null: the newest. */
  readonly from: string | null;
  readonly confirm: Confirm;
}

/** Errors: BOOT_REFUSED, USAGE, DAEMON_UNREACHABLE, those of `confirm`. */
export async function forceBoot(
  directory: string,
  { node, from, confirm }: BootParams,
  output: Output,
): Promise<void> {
  const place = openCluster(directory);
  for (const name of [node, from]) if (name !== null) nodeNamed(place.config, name);
  if (node !== null && from !== null)
    throw new FalconError(
      'USAGE',
      '--from discards the state of all other replicas: it cannot be used with --node',
    );
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  const [leader, awaited] = awaitedBy(primary);
  const source = answered(rows).find((row) => row.node === from);
  const fromDisks = source?.disks != null && !hasRunningGuest(source);
  const behind = primary?.bootWait?.guest === 'behind' && !fromDisks;
  const given = awaited.filter(({ name }) => node === null || name === node);
  if (given.length === 0) throw new FalconError('BOOT_REFUSED', `the VM does not wait for ${node}`);
  const names = given.map(({ name }) => name);
  const lines = [...lossLines(given, rows), ...(behind ? guestLines(from, rows) : diskLines(from, rows))];
  const sources = answered(rows).map((row) => [row.node, hasRunningGuest(row), row.disks?.content]);
  confirm({ lines, wanted: names.join(' '), about: JSON.stringify([behind, sources]) });
  const { waitsFor } = await place.host(leader).ask('boot', { members: names, from });
  output.out(
    waitsFor.length === 0
      ? `${behind ? 'the VM continues with the remaining guest' : 'the VM boots again'}; the state of ${listed(names)} is discarded`
      : `the state of ${listed(names)} is discarded; the VM waits for ${listed(waitsFor)}`,
  );
}

/** Errors: BOOT_REFUSED if the VM waits for nobody. */
function awaitedBy(primary: ReplicaStatus | null): [leader: string, members: readonly AwaitedMember[]] {
  if (primary === null)
    throw new FalconError('BOOT_REFUSED', 'there is no primary: a majority of the replicas must run');
  const { bootWait, node } = primary;
  if (bootWait === null) throw new FalconError('BOOT_REFUSED', `the VM has a guest; ${node} leads`);
  if (bootWait.members.length === 0)
    throw new FalconError('BOOT_REFUSED', `${node} boots one by itself at ${bootWait.bootAt}`);
  return [node, bootWait.members];
}

/** What may be lost. A member that the primary cannot reach may still answer here. */
function lossLines(given: readonly AwaitedMember[], rows: readonly StatusRow[]): string[] {
  return [
    'This discards what may be the only up-to-date replica of the VM:',
    ...given.map((member) => {
      const own = answered(rows).find(({ node }) => node === member.name);
      const now = own === undefined ? '' : `; it answers here, its guest is ${own.guest.state} now`;
      return `  ${awaitedLine(member)}${now}`;
    }),
  ];
}

/** Describes the guests that could continue. Errors: BOOT_REFUSED if `from` has no consistent guest. */
function guestLines(from: string | null, rows: readonly StatusRow[]): string[] {
  const whole = answered(rows).filter(hasRunningGuest);
  if (from !== null && !whole.some(({ node }) => node === from))
    throw new FalconError('BOOT_REFUSED', `${from} has no reachable guest with a consistent state`);
  return whole
    .filter(({ node }) => from === null || node === from)
    .map(({ node, guest, deliveredOp }) => {
      const copy = guest.syncOp === 0 ? 'was booted there' : `was synced at op ${guest.syncOp}`;
      return `The guest of ${node} ${copy}, and has applied the log up to op ${deliveredOp}. It may lack what was acknowledged since.`;
    });
}

/** What there is to boot from; nothing if the VM has no disks. */
function diskLines(from: string | null, rows: readonly StatusRow[]): string[] {
  return answered(rows).flatMap(({ node, disks }) => {
    if (disks === null || (from !== null && node !== from)) return [];
    const { content, levelAt } = disks;
    if (content === 'partial')
      return [`The disks of ${node} are inconsistent: a resync or a journal is incomplete.`];
    if (content === 'empty') return [`The disks of ${node} are empty.`];
    if (content === 'outdated')
      return [`The disks of ${node} are consistent but outdated. What was written since is lost.`];
    const level = levelAt === null ? 'have never been in sync' : `were last in sync at ${levelAt}`;
    return [`The disks of ${node} ${level}. What was written since is lost.`];
  });
}
