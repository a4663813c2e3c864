/** Gives QEMU the write-intent files of its disks (native/vm/rings/intent_layout.h). */
import { closeSync, openSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';

import { errnoOf } from '../../lib/errors.js';
import { syncDirectory } from '../../lib/forced-file.js';
import type { IntentFiles } from '../../ports/disk-notes.js';
import type { QmpClient } from './qmp.js';

/**
 * For QEMU to inherit, since its user may open no file. If one cannot be opened, it is removed and QEMU gets
 * none: the guest still starts, and a crash costs a comparison of whole disks. Errors: those of that removal.
 */
export function openIntents(intents: IntentFiles | undefined): number[] {
  const fds: number[] = [];
  try {
    for (const path of intents?.paths ?? []) fds.push(openSync(path, 'r+'));
    return fds;
  } catch (error) {
    for (const fd of fds) closeSync(fd);
    const failed = intents?.paths[fds.length];
    if (failed === undefined || errnoOf(error) === 'ENOENT') return [];
    rmSync(failed, { force: true });
    syncDirectory(dirname(failed));
    return [];
  }
}

/** QEMU has the files of these block nodes from `firstFd` on. Errors: QMP_FAILED. */
export async function recordIntents(
  qmp: QmpClient,
  nodes: readonly string[],
  firstFd: number,
  { termMs }: IntentFiles,
): Promise<void> {
  await Promise.all(
    nodes.map((node, at) =>
      qmp.execute('falcon-write-intents', { node, fd: firstFd + at, 'term-ms': termMs }),
    ),
  );
}
