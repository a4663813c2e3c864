/** Moving a member on the order of a fleet's manager. It runs on another host of the same VM. */
import { join } from 'node:path';

import { AllowedPaths } from '../../api/host/allowed-paths.js';
import { openPlace } from '../../api/directory/cluster.js';
import type { HostParams } from '../../hosts/host-requests.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { asCommand } from '../../hosts/sessions.js';
import { obey } from '../../hosts/token.js';
import { hostedClusters } from '../../hosts/unit.js';
import { withLock } from '../../hosts/vm-lock.js';
import type { Output } from '../output.js';
import { replaceMember } from './replace.js';

/** Errors: MEMBER_REFUSED if the order is stale, HOST_RESTRICTED, those of withLock, replaceMember and Host.start. */
export async function moveMember(
  { cluster, node, host, stop, token }: HostParams<'move-member'>,
  output: Output,
): Promise<void> {
  obey(cluster, token);
  const directory = join(hostedClusters, cluster);
  if (host === null) return void (await openCluster(directory).host(node).start());
  // The new host most likely has the same list, and would refuse only after the old replica was removed.
  AllowedPaths.read()?.requireConfig(openPlace(directory), null);
  // No operator can pass --unchecked here, and an estimate or a missing alert program must not leave the VM unprotected.
  const params = { node, host, address: null, stop, start: true, unchecked: true };
  await asCommand('member replace, for the fleet', output.say, () =>
    withLock(directory, { needs: 'majority' }, () => {
      // A newer order may have come while this one waited for the lock.
      obey(cluster, token);
      return replaceMember(directory, params, output);
    }),
  );
}
