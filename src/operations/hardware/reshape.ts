/** Changing the VM's memory, vCPUs, disks and NICs for its next boot (src/guest/shape.ts). */
import { addedPaths, allowedPathsFile } from '../../api/host/allowed-paths.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { memberIn, verdictOf } from '../../api/admin/protection.js';
import type { StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { describeChanges, qemuVmOf, shapeOf, withShape } from '../../api/directory/vm-shape.js';
import { isLaterOrder, pendingShape, type Shape, type ShapeOrder } from '../../guest/shape.js';
import { hasMachines, onReplicas, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { rehearseMachine, type MachineChange } from '../check/rehearsal.js';
import { requirePassed, type Rehearsing } from '../check/verdict.js';
import { updateHostConfig, updateOwnConfig } from '../config-update.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchElected, primaryOf } from '../replicas.js';
import type { ShapeEdit } from './shape-edits.js';

/**
 * Adds `edit` to what is pending; null cancels all of that. Errors: CHANGE_REFUSED, LEADERSHIP_LOST, HOST_UNREACHABLE, those
 * of `edit`.
 */
export async function reshapeVm(
  directory: string,
  edit: ShapeEdit | null,
  output: Output,
  options: Rehearsing = {},
): Promise<void> {
  const cluster = await openWhereItIs(directory, output);
  const rows = await fetchElected(cluster);
  if (answered(rows).length > 0) await throughLog(cluster, rows, edit, options, output);
  else await whileDown(cluster, edit, options, output);
}

/** Errors: CHANGE_REFUSED, those of `edit`. */
export function edited(place: ClusterPlace, pending: Shape | null, edit: ShapeEdit): Shape {
  const config = pending === null ? place.config : withShape(place, pending);
  const shape = shapeOf(edit({ ...place, config }));
  if (Buffer.byteLength(shape.spec) > bounds.shapeMaxBytes)
    throw new FalconError('CHANGE_REFUSED', 'the paths of the disks are too long to go through the log');
  return shape;
}

/** Tries a start with `shape` on the hosts of `nodes`. Errors: CHANGE_REFUSED, VERSION_MISMATCH, HOST_UNREACHABLE. */
export async function requireShape(
  cluster: OpenCluster,
  shape: Shape,
  { nodes, restarts, unchecked = false }: Rehearsing & Pick<MachineChange, 'nodes' | 'restarts'>,
  output: Output,
): Promise<void> {
  const reports = await rehearseMachine(cluster, {
    nodes,
    restarts,
    edit: (place) => withShape(place, shape),
  });
  requirePassed(reports, { unchecked, refusal: 'CHANGE_REFUSED' }, output);
}

/** The last line of `--check`. */
export function checkedText(changes: readonly string[], when: string): string {
  return changes.length === 0 ? 'nothing would change' : `it would change ${when}: ${changes.join(', ')}`;
}

async function throughLog(
  cluster: OpenCluster,
  rows: readonly StatusRow[],
  edit: ShapeEdit | null,
  options: Rehearsing,
  output: Output,
): Promise<void> {
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError('CHANGE_REFUSED', 'no primary is reachable to commit it');
  const absent = rows.filter((row) => 'error' in row).map(({ node }) => node);
  const hidden = absent.filter((node) => memberIn(verdictOf(primary), node).standing !== 'unreachable');
  if (hidden.length > 0)
    throw new FalconError('CHANGE_REFUSED', `${hidden.join(', ')} cannot be checked from here`);
  const host = cluster.host(primary.node);
  const config = parseConfig(await host.ask('config'));
  const place = onReplicas(cluster, config);
  const pending = primary.shape?.pending?.shape ?? null;
  const shape = edit === null ? shapeOf(config) : edited(place, pending, edit);
  const changes = describeChanges(qemuVmOf(config), shape);
  const nodes = answered(rows).map(({ node }) => node);
  // A return to the shape that runs needs nothing of the hosts.
  if (shape.id !== shapeOf(config).id)
    await requireShape(cluster, shape, { ...options, nodes, restarts: false }, output);
  // Only the real run approves the paths of new disks.
  for (const node of nodes) await cluster.host(node).checkShape(options.check === true ? null : shape);
  if (options.check === true) {
    for (const node of absent) output.out(`${node} is unreachable and was not checked`);
    return output.out(checkedText(changes, 'at the next boot'));
  }
  const commit = { step: 'commit', shape, base: (pending ?? shapeOf(config)).id } as const;
  await host.ask('reshape', commit, { timeoutMs: boundsOf(place).adminSyncMs });
  output.out(changes.length === 0 ? 'no change is pending' : `at the next boot: ${changes.join(', ')}`);
  if (changes.length === 0) return;
  const paths = new Set(addedPaths(place, withShape(place, shape)).map(({ path }) => path));
  const proviso = paths.size === 0 ? '' : `, if its ${allowedPathsFile} lists ${[...paths].join(', ')}`;
  for (const node of absent)
    output.out(`${node} is unreachable and was not checked; it follows when it returns${proviso}`);
}

/** There is no log to write to, so every host must take the change. */
async function whileDown(
  cluster: OpenCluster,
  edit: ShapeEdit | null,
  options: Rehearsing,
  output: Output,
): Promise<void> {
  if (edit === null)
    throw new FalconError('CHANGE_REFUSED', 'no replica runs; only the log can cancel a change');
  const hosts = cluster.config.nodes.map(({ name }) => ({ name, host: cluster.host(name) }));
  const configs: ClusterConfig[] = [];
  let order: ShapeOrder | undefined;
  for (const { name, host } of hosts) {
    if ((await host.fate()).running)
      throw new FalconError('CHANGE_REFUSED', `${name} runs, and does not answer`);
    configs.push(await host.config());
    const stored = (await host.checkShape(null)) ?? undefined;
    if (isLaterOrder(stored, order)) order = stored;
  }
  const ids = new Set(configs.map((config) => shapeOf(config).id));
  if (ids.size > 1)
    throw new FalconError(
      'CHANGE_REFUSED',
      "the hosts differ in the VM's shape; falcon up or falcon reload aligns them",
    );
  const first = onReplicas(cluster, configs[0]!);
  const pending = pendingShape(order, shapeOf(first.config).id);
  const shape = edited(first, pending, edit);
  if (pending !== null && ids.has(shape.id))
    throw new FalconError('CHANGE_REFUSED', 'no replica runs; only the log can cancel a change');
  const nodes = hosts.map(({ name }) => name);
  await requireShape(cluster, shape, { ...options, nodes, restarts: false }, output);
  const changes = describeChanges(qemuVmOf(first.config), shape);
  if (options.check === true) return output.out(checkedText(changes, 'at the next boot'));
  const reshaped = (config: ClusterConfig): ClusterConfig => withShape(onReplicas(cluster, config), shape);
  // First, so that falcon reload can complete an interrupted run.
  await updateOwnConfig(cluster.directory, reshaped);
  if (hasMachines(cluster)) for (const { host } of hosts) await updateHostConfig(host, reshaped);
  output.out(changes.length === 0 ? 'nothing has changed' : `at the next boot: ${changes.join(', ')}`);
}
