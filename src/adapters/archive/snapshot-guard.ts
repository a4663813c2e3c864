/**
 * Keeps a backup's snapshot from harming the VM. It runs in the daemon, because the backup's own process may be suspended, killed,
 * or blocked on its target.
 */
import { open, readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { errnoOf } from '../../lib/errors.js';
import { onExitAsync } from '../../lib/on-exit.js';
import { signal } from '../../lib/processes.js';
import { formatDuration } from '../../lib/units.js';
import type { SnapshotFiles } from './snapshot-files.js';

export interface SnapshotGuardPorts {
  /** Through the daemon's monitor: the backup occupies the other one. Never rejects. */
  removeFilters(): Promise<void>;
  aborted(why: string): void;
}

export class SnapshotGuard {
  private readonly files: SnapshotFiles;
  private readonly ports: SnapshotGuardPorts;
  private progress: { readonly stamp: number; readonly seenAt: number } | null = null;

  constructor(files: SnapshotFiles, ports: SnapshotGuardPorts) {
    this.files = files;
    this.ports = ports;
  }

  /** `now`: monotonic milliseconds. Returns whether there is a snapshot. Errors: those of the file system. */
  async check(now: number): Promise<boolean> {
    const { files } = this;
    const names = await unlessMissing(readdir(files.directory));
    if (names === null) {
      this.progress = null;
      return false;
    }
    const stamp = (await unlessMissing(stat(files.usersFile)))?.mtimeMs ?? 0;
    if (this.progress?.stamp !== stamp) this.progress = { stamp, seenAt: now };
    const overdueMs = now - this.progress.seenAt - bounds.snapshotStuckMs;
    const images = names.filter((name) => name.endsWith('.qcow2'));
    if (images.length > 0) {
      const why = await this.whyHarmful(overdueMs >= 0);
      if (why !== null) await this.abort(why, images);
    } else if (overdueMs >= 0) await this.endReader(overdueMs);
    return true;
  }

  private async whyHarmful(isStuck: boolean): Promise<string | null> {
    if (isStuck) return `it has made no progress for ${formatDuration(bounds.snapshotStuckMs)}`;
    if ((await this.files.users('servers')).some(({ suspended }) => suspended))
      return "its qemu-nbd is suspended, and would block the guest's writes";
    return this.files.whyNoRoom();
  }

  /** The images go before the filters: a backup that still finds them at its end knows that no write has bypassed them. */
  private async abort(why: string, images: readonly string[]): Promise<void> {
    const { files, ports } = this;
    await files.recordAbort(why);
    for (const { pid } of await files.users('servers')) signal(pid, 'SIGKILL');
    for (const name of images) await free(join(files.directory, name));
    ports.aborted(why);
    await ports.removeFilters();
  }

  /** Its locks keep every later backup out. One that was only suspended finds the reason, and cleans up its target. */
  private async endReader(overdueMs: number): Promise<void> {
    const isFinal = overdueMs >= bounds.backupAbortMs;
    const readers = await this.files.users('readers');
    if (isFinal) {
      await this.ports.removeFilters();
      await rm(this.files.directory, { recursive: true, force: true });
    }
    for (const { pid } of readers) signal(pid, isFinal ? 'SIGKILL' : 'SIGCONT');
  }
}

/** Also if another process has it open. */
async function free(path: string): Promise<void> {
  const handle = await unlessMissing(open(path, 'r+'));
  await using _ = onExitAsync(() => handle?.close());
  await rm(path, { force: true });
  await handle?.truncate();
}

function unlessMissing<T>(work: Promise<T>): Promise<T | null> {
  return work.catch((error: unknown) => {
    if (errnoOf(error) === 'ENOENT') return null;
    throw error;
  });
}
