/** Threads that wait for a CPU are told from threads that hang, on a made-up /proc and a counted clock. */
import { mkdirSync, writeFileSync } from 'node:fs';

import t from 'tap';

import { RunDelays } from '../../src/adapters/host/run-delays.js';
import { IdlePace } from '../../src/engine/idle-pace.js';
import { CpuShortage } from '../../src/engine/vm/cpu-shortage.js';
import { Readiness, type ReadinessPorts, unprobed } from '../../src/engine/vm/readiness.js';
import type { Survey } from '../../src/engine/vm/roster.js';
import { bounds } from '../../src/lib/bounds.js';
import type { PlaneProgress } from '../../src/ports/data-plane.js';
import type { Starvation } from '../../src/ports/scheduler.js';
import { temporaryDirectory } from '../support/directory.js';

void t.test('only a runnable thread that gets little of a CPU is starved', async (t) => {
  const proc = temporaryDirectory(t);
  const task = `${proc}/7/task/8`;
  mkdirSync(task, { recursive: true });
  const shareOf = (state: string, ranMs: number, waitedMs: number): number => {
    const delays = new RunDelays(() => 7, proc);
    writeFileSync(`${task}/stat`, `8 (a) R (b) ${state} 1`);
    writeFileSync(`${task}/schedstat`, '1000000 0 1\n');
    delays.starvation(0);
    writeFileSync(`${task}/schedstat`, `${1e6 + 1e6 * ranMs} ${1e6 * waitedMs} 2\n`);
    return delays.starvation(1000).qemu;
  };
  t.equal(shareOf('R', 100, 900), 0.9);
  t.equal(shareOf('R', 0, 0), 1, 'its wait has not ended');
  t.equal(shareOf('R', 10, 9000), 0.99, 'a wait that began earlier');
  t.equal(shareOf('R', 500, 500), 0, 'beside one hog');
  t.equal(shareOf('R', 1000, 0), 0, 'an endless loop');
  for (const state of ['T', 'S', 'D']) t.equal(shareOf(state, 0, 0), 0, `state ${state}`);
});

/** The faults after a minute in which these probes get no answer. */
function faultsOf(silent: 'qemu' | 'volumes', starvation: Starvation): readonly string[] {
  const never = (): Promise<never> => new Promise(() => undefined);
  const ports = {
    ...(silent === 'qemu' ? { guest: { ping: never } } : { volumes: { log: never, images: never } }),
    scheduler: { starvation: () => starvation },
    keeper: { state: { phase: 'running' }, has: () => false },
    checkpoints: { run: () => undefined, hasFailed: false },
    adoption: { obstacle: null },
    primary: () => null,
    log: () => undefined,
  };
  const options = { ...unprobed, pingMs: 500, hangMs: 3000, volumeProbeMs: 2000, volumeHangMs: 7000 };
  const readiness = new Readiness(0, options, ports as unknown as ReadinessPorts);
  const progress = { heldSince: null, log: { fault: null }, stream: { requestedAt: null } } as PlaneProgress;
  for (let now = 0; now < 60_000; now += 100)
    readiness.tick(now, progress, { others: [] } as unknown as Survey);
  return readiness.report.faults;
}

void t.test('a starved QEMU is not hung, and a starved probe is no failed volume', async (t) => {
  t.same(faultsOf('qemu', { daemon: 0, qemu: 1 }), []);
  t.same(faultsOf('volumes', { daemon: 1, qemu: 0 }), []);
});

void t.test('a shortage hides no hang', async (t) => {
  t.same(faultsOf('qemu', { daemon: 1, qemu: 0 }), ['QEMU_HUNG'], 'stopped');
  t.same(faultsOf('qemu', { daemon: 0, qemu: 0.9 }), ['QEMU_HUNG'], 'deadlocked beside a starved vCPU');
  t.same(faultsOf('volumes', { daemon: 0, qemu: 1 }), ['LOG_VOLUME_FAILED', 'IMAGE_VOLUME_FAILED']);
});

void t.test('a shortage takes effect at once, is reported when it lasts, and ends', async (t) => {
  let [now, qemu] = [0, 0];
  const cpu = new CpuShortage({ starvation: () => ({ daemon: 0, qemu }) });
  const after = (ms: number, share: number): unknown[] => {
    qemu = share;
    for (const end = now + ms; now < end; now += 100) cpu.tick(now, true);
    return [cpu.isShort, cpu.lastingPercent];
  };
  t.strictSame(after(10_000, 0.3), [false, null]);
  t.strictSame(after(bounds.cpuSampleMs, 0.8), [true, null]);
  t.strictSame(after(bounds.cpuShortageMs, 0.8), [true, 80]);
  t.strictSame(after(bounds.cpuSampleMs, 0), [true, 80]);
  t.strictSame(after(bounds.cpuCalmMs, 0), [false, null]);
});

void t.test('a starved replica ticks less often, but in time for an election', async (t) => {
  const pace = new IdlePace(100);
  const deadlines = { heldSince: 0, electionAt: null, leaseMs: 160, starved: true };
  pace.rest(100, deadlines);
  pace.wake(101);
  t.equal(pace.restMs, bounds.shortageTickMs);
  pace.rest(120, { ...deadlines, electionAt: 128 });
  t.equal(pace.restMs, 8);
});
