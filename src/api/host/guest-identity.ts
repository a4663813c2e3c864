/** How the QEMU and the swtpm of a node are recognised on its host. */
import type { GuestIdentity } from '../../lib/guest-processes.js';
import { userFor } from '../../lib/guest-users.js';
import { type ClusterPlace, nodePaths } from '../directory/cluster.js';

/** The users must not change between releases, since a guest outlives an upgrade. `choose`: a user for a name. */
export function guestIdentity(
  { directory, config }: ClusterPlace,
  node: string,
  choose: (name: string) => number | null = userFor,
): Required<GuestIdentity> {
  return {
    vmSocket: nodePaths(directory, node).vmSocket,
    user: choose(`${config.cluster}/${node}`),
    tpmUser: choose(`${config.cluster}/${node}/tpm`),
  };
}
