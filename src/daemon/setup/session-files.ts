/** The files of resyncs and activations. They are in memory, because a guest is paused while they are written. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { loadNative } from '../../adapters/addon/native.js';
import { shmDirectory } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { TransferFiles } from '../../engine/types.js';
import { dirtyFiles } from '../../engine/vm/guest-queue.js';

/** Errors: GUEST_MEMORY. */
export function sessionFiles(config: ClusterConfig, node: NodeConfig, uefi: string): TransferFiles {
  // With the fabric `shm`, peers open these by name.
  const named = (kind: string): string => join(shmDirectory(config.cluster), `${node.name}.${kind}`);
  // A daemon that was killed has left them, as large as a guest.
  for (const large of ['inbox', 'inbox1', 'inbox2', 'beside']) rmSync(named(large), { force: true });
  const dirty = Array.from({ length: dirtyFiles }, () => anonymous('dirty'));
  const files: TransferFiles = {
    inbox: named('inbox'),
    beside: named('beside'),
    dirty: (index) => dirty[index]!,
    state: anonymous('state'),
  };
  return config.vm.kind === 'qemu' && config.vm.firmware === 'uefi' ? { ...files, firmware: uefi } : files;
}

/** A failover writes it, so it must not need room in /dev/shm. It lasts as long as the process. */
function anonymous(name: string): string {
  return `/proc/self/fd/${loadNative().makeAnonymousFile(name)}`;
}
