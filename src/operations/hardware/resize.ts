/** Growing a disk of a running VM. */
import type { AdminParams } from '../../api/admin/admin-requests.js';
import { memberIn, verdictOf } from '../../api/admin/protection.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { Progress } from '../../lib/progress.js';
import { isTpm } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { rehearseMachine } from '../check/rehearsal.js';
import { requirePassed } from '../check/verdict.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { growDisk } from './shape-edits.js';

export interface ResizeParams {
  /** null: the VM's only disk. */
  readonly disk: string | null;
  readonly sizeMiB: number;
}

export interface Resized {
  readonly disk: string;
  readonly grown: readonly string[];
  /** Unreachable members, which grow the disk when they return. */
  readonly absent: readonly string[];
}

/** Errors: USAGE, DISK_FAILED, DAEMON_UNREACHABLE. */
export async function resizeDisk(
  directory: string,
  { disk: named, sizeMiB }: ResizeParams,
  output: Output,
): Promise<Resized> {
  const place = await openWhereItIs(directory, { out: () => undefined, say: () => undefined });
  const { vm } = place.config;
  const names = vm.kind === 'qemu' ? vm.disks.filter((one) => !isTpm(one)).map(({ name }) => name) : [];
  const disk = named ?? (names.length === 1 ? names[0] : undefined);
  if (disk === undefined || !names.includes(disk))
    throw new FalconError(
      'USAGE',
      `--disk must be one of: ${names.join(', ') || 'none, the VM has no disks'}`,
    );
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary === null)
    throw new FalconError('DISK_FAILED', 'no primary is reachable to commit the new size');
  const absent = rows.filter((row) => 'error' in row).map(({ node }) => node);
  const silent = absent.filter((node) => memberIn(verdictOf(primary), node).standing !== 'unreachable');
  if (silent.length > 0)
    throw new FalconError(
      'DISK_FAILED',
      `all hosts have to make room, and ${silent.join(', ')} cannot be reached from here`,
    );
  // The primary comes last, so that the backups can hold whatever its guest writes to the new space.
  const nodes = answered(rows).sort((a, b) => Number(a.role === 'primary') - Number(b.role === 'primary'));
  const change = { nodes: nodes.map(({ node }) => node), edit: growDisk(disk, sizeMiB), restarts: false };
  requirePassed(await rehearseMachine(place, change), { refusal: 'DISK_FAILED' }, output);
  const progress = new Progress(output);
  const ask = (node: string, step: AdminParams<'grow-disk'>['step']): Promise<unknown> =>
    progress.during(
      `waiting for ${node} to grow ${disk}`,
      place.host(node).ask('grow-disk', { disk, sizeMiB, step }, { timeoutMs: boundsOf(place).adminSyncMs }),
    );
  for (const { node } of nodes) {
    // QEMU cannot resize a disk under a backup's snapshot.
    if (!(await place.host(node).clearArchive()))
      throw new FalconError('DISK_FAILED', `a backup is reading the disks of ${node}; try again after it`);
    await ask(node, 'room');
  }
  await ask(primary.node, 'commit');
  // After a commit the others grow by themselves, and this waits until they have.
  for (const { node } of nodes) if (node !== primary.node) await ask(node, 'size');
  return { disk, grown: nodes.map(({ node }) => node), absent };
}
