/** A kernel and an initrd that are part of the cluster, so that every host has them. */
import { chmodSync, copyFileSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';

import { bootDirectory } from '../../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { forceFile, writeForced } from '../../lib/forced-file.js';
import { withoutLinks } from './create.js';

/** Each host reads them from its own directory. */
export function withOwnBootFiles(config: ClusterConfig, directory: string): ClusterConfig {
  if (config.vm.kind !== 'qemu' || config.vm.firmware !== 'kernel') return config;
  const isHosted = hasMachines({ directory, config });
  const boot = bootDirectory(isHosted ? join(hostedClusters, config.cluster) : withoutLinks(directory));
  const files = { kernel: join(boot, 'kernel'), initrd: join(boot, 'initrd') };
  return parseConfig({ ...config, vm: { ...config.vm, ...files } });
}

/** `append`: what precedes `vm.append` on the kernel's command line; null: Falcon's default. */
export async function addBootFile(
  directory: string,
  name: 'kernel' | 'initrd',
  from: string,
  append: string | null,
): Promise<void> {
  const boot = bootDirectory(directory);
  mkdirSync(boot, { recursive: true, mode: 0o700 });
  copyFileSync(from, join(boot, name));
  chmodSync(join(boot, name), 0o600);
  await forceFile(join(boot, name));
  if (name === 'kernel' && append !== null)
    writeForced(join(boot, 'manifest.json'), `${JSON.stringify({ append })}\n`, 'wx');
}
