/** Comparing a member's disks with the primary's on an operator's word. */
import type { ClusterConfig } from '../../api/config/config.js';
import { nameOf } from '../../api/config/membership.js';
import type { DiskCheckResult } from '../../api/admin/status.js';
import type { NodeId } from '../../consensus/types.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { FalconError } from '../../lib/errors.js';
import { pageBytes } from '../../transfer/device-state.js';
import { whyDisksDiffer, whyChangesUnknown } from '../../transfer/resync-source.js';
import type { DiskDamage, TransferRecord } from '../../transfer/types.js';
import { noteComparison } from '../archive/chains.js';
import { copyFor, givenUp } from './requests.js';

/** Errors: VERIFY_REFUSED, VERIFY_ABANDONED, LEADERSHIP_LOST, CHANGE_REFUSED. */
export async function checkDisks(
  config: ClusterConfig,
  engine: ReplicaEngine,
  self: NodeId,
  node: NodeId,
): Promise<DiskCheckResult> {
  const { vm } = config;
  const disks = vm.kind === 'qemu' ? vm.disks : [];
  const source = nameOf(config, self);
  const target = nameOf(config, node);
  if (disks.length === 0) throw new FalconError('VERIFY_REFUSED', 'the VM has no disks');
  const found: DiskDamage[] = [];
  let durationMs = 0;
  let from = 0;
  // In slices, since the backup's guest is paused meanwhile.
  do {
    const record = await copyFor('checked', engine, node, from);
    refuseTrouble(record, source, target);
    if (record.damage.pages > 0 && found.every(({ pages }) => pages === 0))
      await noteComparison(engine, node, 'different');
    found.push(record.damage);
    durationMs += record.durationMs;
    from = record.damage.next;
  } while (from !== 0);
  const pages = found.reduce((sum, one) => sum + one.pages, 0);
  if (pages === 0 && engine.vm.verdict()?.disksDiffer?.includes(node) === true)
    await noteComparison(engine, node, 'equal');
  return {
    source,
    target,
    pages,
    first: found.flatMap(({ first }) =>
      first.map(({ disk, page }) => ({ disk: disks[disk]?.name ?? '', byte: page * pageBytes })),
    ),
    durationMs: Math.round(durationMs),
  };
}

function refuseTrouble({ ok, why }: TransferRecord, source: string, target: string): void {
  if (why === whyChangesUnknown)
    throw new FalconError(
      'VERIFY_REFUSED',
      `${source} has not resynced ${target} since it became primary, or since a disk grew; falcon sync DIR --node ${target} does that, and treats ${source}'s disks as correct`,
    );
  if (!ok && why !== whyDisksDiffer) throw givenUp('VERIFY_ABANDONED', why, `${source} and ${target}: `);
}
