/** Removing a member from a running cluster, whether its host runs or is lost. */
import { join } from 'node:path';

import { nodeNamed } from '../../api/directory/cluster.js';
import { formerNodes, type Membership } from '../../api/config/membership.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { isHere } from '../../hosts/launch.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { FalconError } from '../../lib/errors.js';
import { retireHost } from '../lifecycle/retire.js';
import { changeMembers, currentPrimary, noteMembership, sayProtection } from './membership.js';
import { findAll, sayMoved } from '../moved.js';
import type { Output } from '../output.js';
import { answered, fetchElected } from '../replicas.js';
import { whileReserved } from '../reservation.js';

/** May be run again after an interruption. Errors: USAGE, CHANGE_REFUSED, TRANSFER_REFUSED, DAEMON_UNREACHABLE. */
export async function removeMember(directory: string, name: string, output: Output): Promise<void> {
  const looked = await findAll(openCluster(directory));
  sayMoved(looked, output);
  const { place, rows } = looked;
  const node = formerNodes(place.config).find((one) => one.name === name) ?? nodeNamed(place.config, name);
  if (!place.config.nodes.some((one) => one !== node && one.vm))
    throw new FalconError('CHANGE_REFUSED', `${name} is the only member that can run the VM`);
  if (node.ssh !== null && isHere(node) && place.directory === join(hostedClusters, place.config.cluster))
    throw new FalconError('USAGE', `${place.directory} belongs to ${name}: run this on another machine`);
  if (currentPrimary(place, await fetchElected(place)).node === name) {
    await place
      .host(name)
      .ask('transfer-leader', { to: null }, { timeoutMs: boundsOf(place).adminTransferMs });
    output.out(`${name} has transferred leadership`);
  }
  const ask = (): Promise<Membership> => changeMembers(place, 'member-remove', { node: name }, output);
  const status = answered(rows).find((row) => row.node === name);
  // The reservation makes the primary bring other backups in sync, which it waits for.
  noteMembership(place.directory, await (status === undefined ? ask() : whileReserved(place, status, ask)));
  output.out(`${name} is no longer a member`);
  const after = openCluster(directory);
  await retireHost(after, node, output);
  await sayProtection(after, output);
}
