/** A scheduled backup that hangs ends as a failure, so the next one can run. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { startArchiveJob } from '../../src/daemon/archive/job.js';
import { overrideBounds } from '../../src/lib/bounds.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';
import { testJob } from '../support/jobs.js';

const children = (): string[] =>
  readFileSync(`/proc/${process.pid}/task/${process.pid}/children`, 'utf8').split(' ').filter(Boolean);

void t.test('one that fails says why', async (t) => {
  const { ended } = startArchiveJob(testJob(t), [temporaryDirectory(t), '--no-such-option']);
  t.match(await ended, { ok: false, detail: /^USAGE: .*no-such-option/ });
});

void t.test('a stored target with a NUL is a backup that fails', async (t) => {
  const { ended } = startArchiveJob(testJob(t), [temporaryDirectory(t), '--repository=vault\0']);
  t.match(await ended, { ok: false, detail: /null bytes/ });
});

void t.test('one that reports nothing is ended, even if it ignores SIGTERM', async (t) => {
  const directory = temporaryDirectory(t);
  overrideBounds({ backupHangMs: 1000, backupAbortMs: 100 });
  const before = children();
  const { ended } = startArchiveJob(testJob(t), [directory, `--repository=${join(directory, 'points')}`]);
  const pid = children().find((one) => !before.includes(one))!;
  process.kill(Number(pid), 'SIGSTOP');
  t.same(await ended, { ok: false, detail: 'it hangs: check the target' });
  t.ok(await waitUntil(() => !children().includes(pid), { timeoutMs: 20_000, everyMs: 20 }), 'it is gone');
});
