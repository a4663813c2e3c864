/** Adding a disk or NIC to the running VM (src/engine/vm/hot-plug.ts). */
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { addedDeviceOf, whyNotHotPluggable } from '../../api/directory/hot-plug.js';
import { describeChanges, qemuVmOf, shapeOf, withShape } from '../../api/directory/vm-shape.js';
import type { Shape } from '../../guest/shape.js';
import { isRunning } from '../../guest/verdict.js';
import { onReplicas, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { formatDuration } from '../../lib/units.js';
import type { Rehearsing } from '../check/verdict.js';
import { findAll, openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, primaryOf } from '../replicas.js';
import { checkedText, edited, requireShape } from './reshape.js';
import { findParticipants, untilApplied } from './running-machine.js';
import { setResources, type ShapeEdit } from './shape-edits.js';

const nextBoot = 'without --now it is added at the next boot';

/**
 * `edit` adds one device. Resolves when the guest has it, which is before the backups are in sync again.
 * Errors: CHANGE_REFUSED, CHANGE_INCOMPLETE, LEADERSHIP_LOST, HOST_UNREACHABLE, DAEMON_UNREACHABLE, those of `edit`.
 */
export async function hotPlug(
  directory: string,
  edit: ShapeEdit,
  output: Output,
  rehearsing: Rehearsing = {},
): Promise<void> {
  const cluster = await openWhereItIs(directory, output);
  const { primary, present, absent } = await findParticipants(cluster);
  const host = cluster.host(primary.node);
  const place = onReplicas(cluster, parseConfig(await host.ask('config')));
  const shape = edited(place, null, edit);
  const [before, after] = [qemuVmOf(place.config), qemuVmOf(withShape(place, shape))];
  const why = whyNotNow(primary) ?? whyNotHotPluggable(before, after);
  if (why !== null) throw new FalconError('CHANGE_REFUSED', `${why}; ${nextBoot}`);
  const pending = primary.shape?.pending?.shape ?? null;
  const order = {
    shape,
    next: pending && withPending(place, shape, pending),
    base: (pending ?? shapeOf(place.config)).id,
  };
  for (const one of order.next === null ? [shape] : [shape, order.next])
    await requireShape(cluster, one, { ...rehearsing, nodes: present, restarts: true }, output);
  if (rehearsing.check === true) {
    for (const node of present) await cluster.host(node).checkShape(null);
    for (const node of absent) output.out(`${node} is unreachable and was not checked`);
    output.out(costOf(place.config, primary));
    return output.out(checkedText(describeChanges(before, shape), 'now'));
  }
  const options = { timeoutMs: boundsOf(place).adminSyncMs };
  for (const node of present) {
    if (!(await cluster.host(node).clearArchive()))
      throw new FalconError('CHANGE_REFUSED', `a backup is reading the disks of ${node}; try again after it`);
    await cluster.host(node).checkShape(shape);
    await cluster.host(node).ask('hot-plug', { step: 'check', ...order }, options);
  }
  output.out(costOf(place.config, primary));
  for (const node of absent)
    output.out(`${node} is unreachable and was not checked; it follows when it returns`);
  await host.ask('hot-plug', { step: 'commit', ...order }, options);
  const rows = await untilApplied(cluster, 'the device', (now) => lacking(now, shape), output);
  // This writes the new shape into an operator's copy of the configuration.
  await findAll(cluster);
  output.out(`done: ${describeChanges(before, shape).join(', ')}`);
  if (await isIgnored(cluster, primaryOf(rows)!.node, addedDeviceOf(before, after)!))
    output.out(
      'the guest has not set the device up; rescan its PCI bus (on Linux: echo 1 > /sys/bus/pci/rescan), or it finds the device at its next boot',
    );
}

function whyNotNow(primary: ReplicaStatus): string | null {
  if (primary.machine?.plugging === true) return 'another device is being added';
  return isRunning(verdictOf(primary)) ? null : 'the VM is not running';
}

/** A pending change of memory or vCPUs stays pending. Errors: CHANGE_REFUSED. */
function withPending(place: ClusterPlace, shape: Shape, pending: Shape): Shape {
  const { memoryMiB, cpus } = qemuVmOf(withShape(place, pending));
  const resize = setResources({ memoryMiB, cpus });
  if (edited(place, null, resize).id !== pending.id)
    throw new FalconError(
      'CHANGE_REFUSED',
      `disks or NICs change at the next boot; drop that with falcon set --cancel, or ${nextBoot}`,
    );
  return edited(place, shape, resize);
}

/** Every backup restarts, and is sent all of the guest's memory. */
function costOf(config: ClusterConfig, primary: ReplicaStatus): string {
  const pause = `the guest pauses for about ${formatDuration(bounds.hotPlugPauseMs)}, and keeps its connections`;
  if (verdictOf(primary).designed === 0) return pause;
  const resyncMs = (1000 * qemuVmOf(config).memoryMiB) / bounds.hotPlugResyncMiBPerSecond;
  const lapse = formatDuration(1000 * Math.ceil((bounds.hotPlugPauseMs + resyncMs) / 1000));
  const clients = config.output.whenUnprotected === 'hold' ? ', and clients will wait for that long' : '';
  return `${pause}\nprotection lapses for about ${lapse} while the backups are resynced${clients}`;
}

function lacking(rows: readonly StatusRow[], shape: Shape): string[] {
  const primary = primaryOf(rows);
  if (primary === null) return ['the primary'];
  const isDone = primary.shape?.id === shape.id && primary.machine?.plugging === false;
  const outdated = answered(rows).filter((row) => row.shape?.id !== shape.id);
  return isDone ? outdated.map(({ node }) => node) : [primary.node];
}

async function isIgnored(cluster: OpenCluster, node: string, device: string): Promise<boolean> {
  const mayBeUsed = (): Promise<boolean> =>
    cluster
      .host(node)
      .ask('probe-device', { device })
      .then(
        ({ used }) => used !== false,
        () => true,
      );
  return !(await waitUntil(mayBeUsed, {
    timeoutMs: bounds.deviceProbeMs,
    everyMs: boundsOf(cluster).pollMs,
  }));
}
