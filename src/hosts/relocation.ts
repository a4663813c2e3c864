/** A VM with one replica whose host is switched off: it begins a new life on another host, from the disks that both can reach. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { realFileSystem } from '../adapters/file-system.js';
import { createHardState } from '../adapters/hard-state.js';
import { nodePaths, writeConfig } from '../api/directory/cluster.js';
import type { ClusterConfig } from '../api/config/config.js';
import { newSecret, writeSecret } from '../api/directory/secret.js';
import { onExit } from '../lib/on-exit.js';
import { deliver, handOver } from './delivery.js';
import { Permit } from './permit.js';

/** Its log and its vote were on the old host alone, and so was its secret, which nobody else needs. Errors: those of deliver and handOver. */
export async function relocate(
  config: ClusterConfig,
  to: { readonly ssh: string; readonly address: string },
): Promise<void> {
  const nodes = config.nodes.map((node) => ({
    ...node,
    ...to,
    fallbacks: undefined,
    incarnation: node.incarnation + 1,
  }));
  const place = { directory: mkdtempSync(join(tmpdir(), 'falcon-')), config: { ...config, nodes } };
  using _ = onExit(() => rmSync(place.directory, { recursive: true, force: true }));
  writeSecret(place.directory, newSecret());
  for (const node of nodes) {
    const { name } = node;
    const paths = nodePaths(place.directory, name);
    mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
    createHardState(realFileSystem, paths.directory, { cluster: config.cluster, node: name });
    // It must not start there before the manager permits it.
    new Permit(place, node).withhold();
  }
  writeConfig(place.directory, place.config);
  await deliver(place, nodes);
  await handOver(place, nodes);
}
