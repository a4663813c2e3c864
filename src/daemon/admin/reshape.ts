/** The `reshape` request: each member approves the new disk paths, then the primary commits the change for the next boot. */
import { requireNewDevices } from '../../adapters/new-devices.js';
import type { AdminParams } from '../../api/admin/admin-requests.js';
import { requireAllowedChange } from '../../api/host/allowed-paths.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { newDevicesOf } from '../../api/directory/next-shape.js';
import { qemuVmOf, shapeOf, withShape } from '../../api/directory/vm-shape.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { FalconError } from '../../lib/errors.js';
import type { CheckedPaths } from '../state/checked-paths.js';
import { demandDone } from '../state/cluster-record.js';

/** `place`: with the running configuration. Errors: CHANGE_REFUSED, CONFIG_INVALID, NOT_PRIMARY, LEADERSHIP_LOST. */
export async function reshape(
  place: ClusterPlace,
  node: string,
  engine: ReplicaEngine,
  paths: CheckedPaths,
  params: AdminParams<'reshape'>,
): Promise<object> {
  const { shape } = params;
  const next = withShape(place, shape);
  // The request comes from this host's root, or through the restricted key, which needs a list.
  requireAllowedChange(place, next, () => true);
  const { disks, removedDisks = [] } = qemuVmOf(next);
  const keepsDisks = qemuVmOf(place.config)
    .disks.filter(({ name }) => !removedDisks.includes(name))
    .every(({ name }, i) => disks[i]?.name === name);
  if (!keepsDisks || shapeOf(next).id !== shape.id)
    throw new FalconError('CHANGE_REFUSED', `it does not fit the devices that ${node} has`);
  if (params.step === 'check') {
    // An approved path is overwritten, so it must be empty whether or not the caller has rehearsed.
    requireNewDevices(node, newDevicesOf(place, node, next));
    await paths.add(shape);
    return {};
  }
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  if (params.base !== (engine.vm.admin.shape.pending ?? shapeOf(place.config)).id)
    throw new FalconError('CHANGE_REFUSED', 'another change came first; run the command again');
  demandDone(await engine.vm.admin.shape.stage(shape, engine.core.status.view), 'CHANGE_REFUSED');
  return {};
}
