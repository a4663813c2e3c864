/** What this machine observes of a host that the fleet's manager cannot reach. */
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';

import { givesSigns } from '../adapters/host/alive.js';
import { fetchStatus } from '../api/admin/client.js';
import { nodePaths } from '../api/directory/cluster.js';
import { isHeard } from '../api/admin/status.js';
import { boundsOf } from '../api/config/timeouts.js';
import type { Activity } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { errnoOf } from '../lib/errors.js';
import { clusterHere } from './hosted.js';
import { defaultSshPort } from './this-machine.js';
import { hostedClusters } from './unit.js';

/**
 * active: a replica here receives from one there, the host answers on the network, or it writes to shared
 * storage. inactive: none of these, although this machine would notice. silent: none of these, and this
 * machine would not notice.
 */
export async function activityOf(address: string, sshPort: number): Promise<Activity> {
  const [heard, answers, writes] = await Promise.all([
    replicasOn(address),
    Promise.all([...new Set([sshPort, defaultSshPort])].map((port) => systemAnswers(address, port))),
    givesSigns(address),
  ]);
  if (answers.includes(true) || heard.includes(true) || writes === true) return 'active';
  return heard.length > 0 || writes === false ? 'inactive' : 'silent';
}

/** For each cluster with a member there: whether the local replica can reach it. */
async function replicasOn(address: string): Promise<boolean[]> {
  const found = await Promise.all(
    readdirSync(hostedClusters).map(async (name): Promise<boolean[]> => {
      try {
        const { directory, config, node } = clusterHere(name);
        const there = config.nodes.find((one) => one.address === address && one !== node);
        if (there === undefined) return [];
        const { peers } = await fetchStatus(nodePaths(directory, node.name).adminSocket);
        return peers
          .filter((peer) => peer.name === there.name)
          .map((peer) => isHeard(peer, boundsOf({ config })));
      } catch {
        // A replica that does not run provides no evidence.
        return [];
      }
    }),
  );
  return found.flat();
}

/** A refusal is an answer, too. */
function systemAnswers(address: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host: address, port, timeout: bounds.neighbourAnswerMs });
    const settle = (answers: boolean): void => {
      socket.destroy();
      resolve(answers);
    };
    socket.once('connect', () => settle(true));
    socket.once('timeout', () => settle(false));
    socket.once('error', (error) => settle(errnoOf(error) === 'ECONNREFUSED'));
  });
}
