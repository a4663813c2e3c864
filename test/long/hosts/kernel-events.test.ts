/** Errors that a stock kernel reports of its hardware move the VM: in the soft-RoCE bed, where they can be injected. */
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runBed, TapReader } from '../../softroce/bed.js';

/** Ends a machine that hangs. The test's own deadlines count instructions, so a busy host shortens none. */
const limitSeconds = 1800;
t.setTimeout((limitSeconds + 50) * 1000);
const inside = join(repositoryRoot, 'dist/test/softroce/kernel-events-inside.js');

await t.test('errors that the kernel reports', { timeout: (limitSeconds + 40) * 1000 }, async (t) => {
  const reader = new TapReader();
  const run = await runBed(
    ['--pcie', '--count-instructions', '--limit', String(limitSeconds), '--', process.execPath, inside],
    {
      timeoutMs: (limitSeconds + 30) * 1000,
      onLine: (line) => {
        const point = reader.take(line);
        if (point === null) return;
        for (const comment of point.comments) t.comment(comment);
        t.ok(point.ok, point.name);
      },
    },
  );
  t.equal(reader.points.length, 4, 'as many steps as there are');
  t.equal(run.ended, 0, 'its exit code');
  if (run.ended !== 0) t.comment(`${run.stdout.slice(-6000)}\n${run.stderr.slice(-2000)}`);
});
