/** Moving a member on the order of a fleet's manager. It runs on another host of the same VM. */
import { join } from 'node:path';

import { AllowedPaths } from '../../api/host/allowed-paths.js';
import { openPlace } from '../../api/directory/cluster.js';
import type { HostParams } from '../../hosts/host-requests.js';
import { obey } from '../../hosts/token.js';
import { hostedClusters } from '../../hosts/unit.js';
import type { Output } from '../output.js';
import { replaceMember } from './replace.js';
import { startCluster } from '../lifecycle/start.js';

/** Errors: MEMBER_REFUSED if the order is stale, HOST_RESTRICTED, those of replaceMember and startCluster. */
export async function moveMember(
  { cluster, node, host, stop, token }: HostParams<'move-member'>,
  output: Output,
): Promise<void> {
  obey(cluster, token);
  const directory = join(hostedClusters, cluster);
  if (host === null) return void (await startCluster(directory, { node, noWait: true }, output));
  // The new host most likely has the same list, and would refuse only after the old replica was removed.
  AllowedPaths.read()?.requireConfig(openPlace(directory), null);
  // No operator can pass --unchecked here, and an estimate or a missing alert program must not leave the VM unprotected.
  await replaceMember(directory, { node, host, address: null, stop, start: true, unchecked: true }, output);
}
