/** The files of resyncs and activations. They are in memory, because a guest is paused while they are written. */
import { ftruncateSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { loadNative } from '../../adapters/addon/native.js';
import { shmDirectory } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { TransferFiles } from '../../engine/types.js';
import { dirtyFiles } from '../../engine/vm/guest-queue.js';

/**
 * By name. All runs of the replica in this process use the same descriptors. They are never closed, because a
 * step that is still pending on hung storage would open whatever file has got the number since.
 */
const anonymousFiles = new Map<string, number>();

/** Errors: GUEST_MEMORY. */
export function sessionFiles(config: ClusterConfig, node: NodeConfig, uefi: string): TransferFiles {
  // With the fabric `shm`, peers open these by name.
  const named = (kind: string): string => join(shmDirectory(config.cluster), `${node.name}.${kind}`);
  // A daemon that was killed has left them, as large as a guest.
  for (const large of ['inbox', 'inbox1', 'inbox2', 'beside']) rmSync(named(large), { force: true });
  const dirty = Array.from({ length: dirtyFiles }, (_unused, index) => anonymous(`dirty${index}`));
  const files: TransferFiles = {
    inbox: named('inbox'),
    beside: named('beside'),
    dirty: (index) => dirty[index]!,
    state: anonymous('state'),
  };
  return config.vm.kind === 'qemu' && config.vm.firmware === 'uefi' ? { ...files, firmware: uefi } : files;
}

/** A failover writes it, so it must not need room in /dev/shm. It is empty at first. */
function anonymous(name: string): string {
  const fd = anonymousFiles.getOrInsertComputed(name, () => loadNative().makeAnonymousFile(name));
  ftruncateSync(fd);
  return `/proc/self/fd/${fd}`;
}
