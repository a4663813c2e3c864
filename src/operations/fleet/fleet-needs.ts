/** What a replica of a VM takes from its host besides the guest's memory. */
import { stagingMiBOf } from '../../api/config/backups.js';
import { logBytesOf } from '../../api/config/cluster-config.js';
import type { ClusterConfig } from '../../api/config/config.js';
import type { Needs } from '../../fleet/types.js';
import { mebibyte } from '../../lib/disks.js';

export interface VmSize {
  readonly memoryMiB: number;
  readonly cpus: number;
  /** Of the disks that are kept in the node's directory. */
  readonly diskMiB: number;
}

/** Any replica may become primary, which holds so many checkpoints' worth (docs/concepts/backup-modes.md). */
const stagedCheckpoints = 3.5;

export function needsOf(size: VmSize, replicas: number, log: ClusterConfig['log']): Needs {
  const replicated = replicas > 1;
  return {
    stagingMiB: replicated ? Math.ceil(stagedCheckpoints * stagingMiBOf(size)) : 0,
    resyncMiB: replicated ? size.memoryMiB : 0,
    cpus: size.cpus,
    diskMiB: size.diskMiB + Math.ceil(logBytesOf(log) / mebibyte),
  };
}
