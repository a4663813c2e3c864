/** The side job that guards the snapshot of any backup that reads this replica. */
import { setTimeout as delay } from 'node:timers/promises';

import { removeFilters } from '../../adapters/archive/archive-filter.js';
import { SnapshotFiles } from '../../adapters/archive/snapshot-files.js';
import { SnapshotGuard } from '../../adapters/archive/snapshot-guard.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { SideJob } from '../../lib/side-job.js';
import type { Parts } from '../parts.js';

export function watchSnapshots(job: SideJob, { stored, vm: { qemu }, recorder, logger, now }: Parts): void {
  if (qemu == null || qemu.disks.length === 0) return;
  const names = qemu.disks.map(({ name }) => name);
  const guard = new SnapshotGuard(new SnapshotFiles(stored.paths.directory), {
    // The guest may have exited, or the backup may be removing them too.
    removeFilters: () =>
      removeFilters(qemu, names).catch((error: unknown) =>
        logger.info(`the filters of a backup were not removed: ${messageOf(error)}`),
      ),
    aborted: (reason) =>
      recorder.record({
        source: 'replica',
        event: 'backup',
        detail: 'a backup was aborted',
        reason,
        failed: true,
      }),
  });
  let running = true;
  job.defer(() => (running = false));
  job.run(async () => {
    while (running) {
      const exists = await guard.check(now());
      await delay(exists ? bounds.snapshotGuardMs : bounds.snapshotSearchMs, null, { ref: false });
    }
  });
}
