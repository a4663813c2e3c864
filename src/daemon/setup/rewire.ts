/** Gives a host the taps of the VM's new NICs, between two runs of its replica. */
import { joinBridges, leaveBridges } from '../../adapters/host/bridge.js';
import { type ClusterPlace, nodeNamed } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { runHostScript } from '../../api/host/lifecycle.js';
import { tapsOf } from '../../api/config/taps.js';
import { cardsOf } from '../../api/config/vm-config.js';
import { FalconError } from '../../lib/errors.js';
import { repositoryRoot } from '../../lib/root.js';

/** Errors: TAP_OPEN, START_FAILED; RESTART_NEEDED under the systemd unit, which makes the taps when it starts the replica again. */
export async function rewire(before: ClusterConfig, place: ClusterPlace, name: string): Promise<void> {
  const { config, directory } = place;
  if (JSON.stringify(cardsOf(before.vm)) === JSON.stringify(cardsOf(config.vm))) return;
  const node = nodeNamed(config, name);
  if (node.netns !== null) return runHostScript(repositoryRoot, 'rewire', directory, name);
  if (process.env['INVOCATION_ID'] !== undefined && process.env['FALCON_NODE'] === name)
    throw new FalconError('RESTART_NEEDED', "the VM's NICs have changed");
  leaveBridges(tapsOf(before, nodeNamed(before, name)).flatMap(({ tap }, index) => (index > 0 ? tap : [])));
  joinBridges(tapsOf(config, node));
}
