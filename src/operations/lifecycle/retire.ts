/** Stopping a former member, and keeping its data. */
import { existsSync } from 'node:fs';

import type { NodeConfig } from '../../api/config/config.js';
import { formerNodes } from '../../api/config/membership.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { type ClusterPlace, nodePaths } from '../../api/directory/cluster.js';
import { runHostScript, stopDaemons } from '../../api/host/lifecycle.js';
import { sessionOf } from '../../hosts/sessions.js';
import { confirmLock } from '../../hosts/vm-lock.js';
import { messageOf } from '../../lib/errors.js';
import { renameAside } from '../../lib/rename-aside.js';
import { repositoryRoot } from '../../lib/root.js';
import type { Output } from '../output.js';

/**
 * Renames the directory of a former member, if there is one. Its disks may be the only other replica of the
 * data. Returns the new path.
 */
export function putAside(directory: string, node: string): string | null {
  const path = nodePaths(directory, node).directory;
  return existsSync(path) ? renameAside(path, `${path}.removed`) : null;
}

/** Stops a former member, and keeps its data out of the way. A failure is only reported. */
export async function retireHost(place: ClusterPlace, node: NodeConfig, output: Output): Promise<void> {
  const { directory, config } = place;
  const andStorage = node.storage === undefined || !node.vm ? '' : ` and ${node.storage}`;
  try {
    if (node.ssh !== null) {
      const params = { cluster: config.cluster, config };
      const aside = await sessionOf(place, node).request('leave', params, boundsOf(place).hostStopMs);
      if (aside !== null)
        output.out(`${node.name} is stopped; its data is kept in ${aside}${andStorage} on ${node.ssh}`);
      return;
    }
    await confirmLock();
    await stopDaemons(
      { directory, config: { ...config, nodes: [...config.nodes, node] } },
      [node],
      { cause: 'order', order: 'remove' },
      output.say,
    );
    if (node.netns !== null) await runHostScript(repositoryRoot, 'remove', directory, node.name);
    const aside = putAside(directory, node.name);
    if (aside !== null) output.out(`${node.name} is stopped; its data is kept in ${aside}${andStorage}`);
  } catch (error) {
    output.say(`${node.name} is excluded, but could not be stopped: ${messageOf(error)}`);
  }
}

/** Retires the former members on this machine that an interrupted `member remove` has left running. */
export async function finishRemovals(place: ClusterPlace, output: Output): Promise<void> {
  for (const node of formerNodes(place.config))
    if (node.ssh === null && existsSync(nodePaths(place.directory, node.name).directory))
      await retireHost(place, node, output);
}
