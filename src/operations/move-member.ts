/** Moving a member on the order of a fleet's manager. It runs on another host of the same VM. */
import { join } from 'node:path';

import type { HostParams } from '../hosts/host-requests.js';
import { obey } from '../hosts/token.js';
import { hostedClusters } from '../hosts/unit.js';
import type { Output } from './output.js';
import { replaceMember } from './replace.js';
import { startCluster } from './start.js';

/** Errors: MEMBER_REFUSED if the order is stale, those of replaceMember and startCluster. */
export async function moveMember(
  { cluster, node, host, stop, token }: HostParams<'move-member'>,
  output: Output,
): Promise<void> {
  obey(cluster, token);
  const directory = join(hostedClusters, cluster);
  if (host === null) await startCluster(directory, { node, noWait: true }, output);
  else await replaceMember(directory, { node, host, address: null, stop, start: true }, output);
}
