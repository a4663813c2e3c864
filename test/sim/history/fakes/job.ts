/** Replaces src/daemon/archive/job.ts: the scheduler's `falcon backup` runs in this process. */
import { type ArchiveJob, reportedOutcome } from '../../../../src/daemon/archive/job.js';
import { messageOf } from '../../../../src/lib/errors.js';
import { falcon, track } from '../programs.js';
import { World } from '../world.js';

export * from '../../../../src/daemon/archive/job.js';

export function startArchiveJob(_job: unknown, words: readonly string[]): ArchiveJob {
  const ended = falcon(['backup', ...words]).then(
    (detail) => {
      if (words.includes('--check')) return { ok: true, detail };
      World.current.scheduledPoints++;
      return reportedOutcome(detail);
    },
    (error: unknown) => {
      if (!words.includes('--check')) World.current.scheduledFailures.push(messageOf(error));
      return { ok: false, detail: messageOf(error) };
    },
  );
  return { ended: track(ended), abort: () => undefined };
}
