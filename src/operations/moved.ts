/**
 * Replicas that have moved to other machines than the cluster directory records. A fleet moves them, and so
 * do other operators.
 */
import { writeConfig } from '../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../api/config/config.js';
import { membershipOf, withMembership } from '../api/config/membership.js';
import { adoptFromPeer } from '../api/config/peer-config.js';
import type { StatusRow } from '../api/admin/status.js';
import { hasMachines, openCluster, type OpenCluster, withHosts } from '../hosts/open-cluster.js';
import type { Output } from './output.js';
import { answered, fetchAll, primaryOf } from './replicas.js';
import { followShape } from './hardware/shape-sync.js';

export interface Looked {
  readonly place: OpenCluster;
  readonly rows: readonly StatusRow[];
  /** Nodes that were found on another machine than before. */
  readonly moved: readonly string[];
}

/** Reports where the directory's falcon.json did not apply. */
export function sayMoved({ place, moved }: Looked, output: Output): void {
  if (place.configError !== undefined) {
    const { code, message } = place.configError;
    return output.say(`warning: ${code}: ${message}; using the last good configuration`);
  }
  for (const name of moved) output.say(`${name} has moved to another host; ${place.directory} was updated`);
}

/** The configuration with what only `node` may know yet, such as disks that have grown. Errors: those of adoptFromPeer. */
export async function learnConfig(place: OpenCluster, node: string, output: Output): Promise<ClusterConfig> {
  const { config, ignored } = adoptFromPeer(place.config, await place.host(node).config());
  if (ignored.length > 0)
    output.say(
      `warning: ${node} differs in ${ignored.join(', ')}; the values of ${place.directory} are kept`,
    );
  return config;
}

/** For commands that would do the wrong thing to a host that a member has left. */
export async function openWhereItIs(
  directory: string,
  output: Output,
  open = openCluster,
): Promise<OpenCluster> {
  const place = open(directory);
  const looked = hasMachines(place) ? await findAll(place) : { place, rows: [], moved: [] };
  sayMoved(looked, output);
  return looked.place;
}

/**
 * Queries all replicas, gets their locations from an authoritative one, and updates the directory. A host
 * whose member was replaced may still answer.
 */
export async function findAll(place: OpenCluster, deadlineMs?: number): Promise<Looked> {
  const rows = await fetchAll(place, null, deadlineMs);
  const knows = primaryOf(rows) ?? answered(rows)[0];
  if (knows === undefined || !hasMachines(place)) return { place, rows, moved: [] };
  if (place.configError === undefined && (await followShape(place, knows)))
    return findAll(openCluster(place.directory), deadlineMs);
  const known = await place
    .host(knows.node)
    .config()
    .catch(() => null);
  // Somebody may have changed it meanwhile.
  const { config: written } = place.configError === undefined ? openCluster(place.directory) : place;
  const before = withMembership(written, known && membershipOf(known));
  const moved: string[] = [];
  const nodes = before.nodes.map((node) => {
    const there = known?.nodes.find(({ name }) => name === node.name);
    if (there === undefined || there.incarnation <= node.incarnation) return node;
    moved.push(node.name);
    const { address, fallbacks, port, incarnation, ssh } = there;
    return { ...node, address, fallbacks, port, incarnation, ssh };
  });
  if (moved.length === 0 && before === written) return { place, rows, moved };
  const config = parseConfig({ ...before, nodes });
  // A broken file is somebody's unfinished edit.
  if (place.configError === undefined) writeConfig(place.directory, config);
  const now = withHosts({ ...place, config });
  return { place: now, rows: await fetchAll(now), moved };
}
