// Runs measure-stream.ts with either accelerator, and judges its report.
import { dirname, join } from 'node:path';

import type { Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { buildPeer } from '../qemu/lab.js';
import { guestImage } from '../qemu/redis-guest.js';
import { runProgram } from '../softroce/bed.js';
import { temporaryDirectory } from '../support/directory.js';
import { runWithKvm, SLOW } from '../support/kvm.js';
import { STEP_MS } from './measure-clock.js';
import type { RestReport, StreamPlan, StreamReport } from './measure-stream.js';
import { buildInitrd, near } from './run.js';

export const timeoutMs = 900_000;
const emulatedMs = 180_000;

type Options = Omit<StreamPlan, 'initrd' | 'peer'> & { readonly timeoutMs?: number };

async function measure(t: Test, options: Options): Promise<unknown> {
  const directory = temporaryDirectory(t);
  const image = guestImage('--disk');
  const plan: StreamPlan = { ...options, initrd: buildInitrd(directory, image), peer: buildPeer(directory) };
  const args = [join(repositoryRoot, 'dist/test/kvm/stream-inside.js'), JSON.stringify(plan)];
  // The kernel must be that of the modules.
  const command = [`FALCON_TEST_GUEST=${dirname(image.kernel)}`, process.execPath, ...args];
  const ran = await (plan.accelerator === 'kvm'
    ? runWithKvm(['env', ...command], { timeoutMs: options.timeoutMs ?? timeoutMs, slow: SLOW })
    : runProgram('env', command, { timeoutMs: emulatedMs }));
  if (ran.ended !== 0) throw new Error(`stream-inside.js exited with ${ran.ended}:\n${ran.stderr}`);
  t.notMatch(ran.stderr, /BUG:|Oops/, 'the guests report no fault');
  return JSON.parse(ran.stdout);
}

export async function testRest(t: Test, options: Options): Promise<void> {
  const { audit, missed, gain, backwards } = (await measure(t, { ...options, rests: true })) as RestReport;
  t.same(audit.examples, [], `the audit of ${audit.resting} resting vCPUs finds nothing`);
  t.same(missed, [], 'the mirror equals the source');
  near(t, gain, 0, STEP_MS / 10, 'the backup');
  t.equal(backwards, 0, 'it never runs backwards');
}

export async function testStream(t: Test, options: Options): Promise<void> {
  const { audit, missed, applied, gains, backwards, frames, medians, loadMs } = (await measure(
    t,
    options,
  )) as StreamReport;
  t.same(
    [audit.remaining, audit.examples],
    [0, []],
    `the audit of ${audit.audited} checkpoints finds nothing`,
  );
  t.ok(
    applied.every((count) => count > 4),
    `pages of the RAM and the disks: ${applied.join(', ')}`,
  );
  t.same(missed, [], 'the mirror equals the source');
  t.same(frames.next, [frames.last + 1, frames.last + 1], 'both guests send the frame that waited for room');
  near(t, gains[0]!, 0, STEP_MS / 10, 'the primary');
  near(t, gains[1]!, 0, STEP_MS / 10, 'the backup');
  t.equal(backwards, 0, 'it never runs backwards');
  t.comment(`medians ${JSON.stringify(medians)}, load ${loadMs.toFixed(1)} ms`);
}
