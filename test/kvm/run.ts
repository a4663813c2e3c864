// Builds the guests, runs measure.ts where there is KVM, and judges its report.
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

import type { Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { guestImage } from '../qemu/redis-guest.js';
import { temporaryDirectory } from '../support/directory.js';
import { type KvmOptions, runWithKvm, SLOW } from '../support/kvm.js';
import { type ClockSteps, type Failover, type Interval, STEP_MS } from './measure-clock.js';
import type { MemoryReport } from './measure-memory.js';
import type { StopsReport } from './measure-stops.js';
import type { Plan, Report } from './measure.js';

const sources = join(repositoryRoot, 'test/kvm');
/** As in probe.c. */
const BUFFER_PAGES = 4096;

/** The probe, and the kernel modules of the project's guest. */
export function buildInitrd(directory: string, image = guestImage()): string {
  const [cwd, initrd] = [join(directory, 'root'), join(directory, 'initrd')];
  for (const name of ['dev', 'sys']) mkdirSync(join(cwd, name), { recursive: true });
  const files = ['probe.c', 'churn.c'].map((name) => join(sources, name));
  execFileSync('gcc', ['-static', '-O1', '-Wall', '-o', 'init', ...files], { cwd });
  execFileSync('cpio', ['--quiet', '-id', '-F', image.initrd, 'modules/*'], { cwd });
  const input = readdirSync(cwd, { recursive: true }).sort().join('\n');
  execFileSync('cpio', ['--quiet', '-o', '-H', 'newc', '-F', initrd], { cwd, input });
  return initrd;
}

/** Assembles a Multiboot kernel of this folder. */
export function buildKernel(cwd: string, source: string): string {
  execFileSync('as', ['--32', '-o', 'kernel.o', join(sources, source)], { cwd });
  execFileSync('ld', ['-m', 'elf_i386', '-n', '-Ttext=0x100000', '-o', 'kernel', 'kernel.o'], { cwd });
  return join(cwd, 'kernel');
}

export function near(
  t: Test,
  { minMs, maxMs }: Interval,
  wantedMs: number,
  slackMs: number,
  what: string,
): void {
  const text = `${what}: the clock gained ${minMs.toFixed(0)} to ${maxMs.toFixed(0)} ms`;
  t.ok(minMs <= wantedMs + slackMs && maxMs >= wantedMs - slackMs, text);
}

function judgeSteps(t: Test, steps: ClockSteps): void {
  const slackMs = STEP_MS / 10;
  near(t, steps.pause, 0, slackMs, 'a pause');
  t.match(steps.refusal, /a device was refused/);
  near(t, steps.refusedLoad, 0, slackMs, 'a pause with a load that is undone');
  near(t, steps.lead, STEP_MS, slackMs, `a backup with a lead of ${STEP_MS} ms`);
  t.equal(steps.backwards, 0, 'it never runs backwards');
}

function judgeFailover(t: Test, { checkpoints, meanPauseMs, gain, backwards, counter }: Failover): void {
  near(t, gain, 0, 2 * meanPauseMs, `${checkpoints} pauses of ${meanPauseMs.toFixed(0)} ms`);
  t.equal(backwards, 0, 'it never runs backwards');
  t.equal(counter, checkpoints, 'the backup has the last write');
}

function judgeMemory(t: Test, memory: MemoryReport): void {
  const { read, written, logged } = memory;
  const [before = 0, after = 0] = memory.mapped;
  t.same(memory.missed, [], 'the dirty logs miss no page');
  t.ok(written.length > 0, `KVM writes ${written.length} page(s) during a load`);
  const unlogged = written.filter((page) => !logged.includes(page));
  t.same(unlogged, [], 'they are in the dirty log');
  t.ok(logged.length < 16, `which has ${logged.length} in all`);
  t.same(memory.remapped, { primary: '7', backup: '7' }, 'no stale translation survives');
  t.equal(read.pages, BUFFER_PAGES, 'the buffer is intact');
  t.ok(before >= BUFFER_PAGES, `KVM maps ${before} pages before the load`);
  if (memory.nestedPaging) {
    t.ok(after >= 0.9 * before, `and ${after} after it`);
    t.ok(read.faults < BUFFER_PAGES / 4, `reading the buffer takes ${read.faults} faults`);
    t.ok(read.dirty < BUFFER_PAGES / 4, `the next checkpoint has ${read.dirty} pages`);
  } else {
    t.equal(after, 0, 'shadow page tables are dropped');
  }
}

function judgeStops(t: Test, stops: StopsReport): void {
  for (const when of ['unasked', 'duringPause'] as const) {
    const reasons = stops[when].map((reason) => reason.split(';')[0]);
    t.same(reasons, ['QEMU_LOST KVM stopped the guest with an internal error'], `${when}: reported once`);
  }
  t.same(stops.frozen, [], 'a frozen guest is kept');
}

export async function testUnderKvm(
  t: Test,
  options: Pick<Plan, 'checkpoints' | 'source' | 'qemu'> & KvmOptions,
): Promise<Report> {
  const { checkpoints, source, qemu } = options;
  const directory = temporaryDirectory(t);
  const backupPreload = join(directory, 'interrupt-shadow.so');
  execFileSync('gcc', [
    '-shared',
    '-fPIC',
    '-Wall',
    '-o',
    backupPreload,
    join(sources, 'interrupt-shadow.c'),
  ]);
  const plan: Plan = {
    backupPreload,
    checkpoints,
    source,
    qemu,
    initrd: buildInitrd(directory),
    unrunnable: buildKernel(directory, 'unrunnable.S'),
  };
  const program = join(repositoryRoot, 'dist/test/kvm/measure.js');
  const ran = await runWithKvm([process.execPath, program, JSON.stringify(plan)], { slow: SLOW, ...options });
  if (ran.ended !== 0) throw new Error(`measure.js exited with ${ran.ended}:\n${ran.stderr}`);
  t.comment(ran.stderr.match(/^measure: .*/gm)?.join('\n'));
  t.notMatch(ran.stderr, /BUG:|Oops|Call Trace/, "the guest's kernel reports no fault");

  const report = JSON.parse(ran.stdout) as Report;
  await t.test('memory and mappings across a load', async (t) => judgeMemory(t, report.memory));
  for (const steps of report.steps)
    await t.test(`clock source ${steps.source}`, async (t) => judgeSteps(t, steps));
  await t.test(`checkpoints and a failover on ${source}`, async (t) => judgeFailover(t, report.failover));
  await t.test('an internal error of KVM', async (t) => judgeStops(t, report.stops));
  return report;
}
