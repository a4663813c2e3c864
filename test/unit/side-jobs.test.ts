/** The budgets and restarts of side jobs, and how the host's jobs use them. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';

import t, { type Test } from 'tap';

import { HostWatch } from '../../src/adapters/host/host-watch.js';
import { callDaemon } from '../../src/api/admin/client.js';
import type { EventRecord } from '../../src/api/admin/events.js';
import { startAdminServer } from '../../src/api/admin/server.js';
import { Notifier } from '../../src/daemon/observe/notifier.js';
import type { Observation } from '../../src/guard/types.js';
import { type ArchiveRun, dueAt, type Schedule } from '../../src/guest/schedule.js';
import { bounds } from '../../src/lib/bounds.js';
import { runProgram } from '../../src/lib/job-program.js';
import { commandLine, readPidFile } from '../../src/lib/processes.js';
import { temporaryDirectory } from '../support/directory.js';
import { never, planted, testJob } from '../support/jobs.js';
import { MockClock } from '../support/mock-clock.js';

await t.test('a job that fails is cleaned up, and restarts with a growing back-off', async (t) => {
  const clock = new MockClock(t);
  let open = 0;
  const job = testJob(t).start((job) => {
    open++;
    job.defer(() => open--);
    job.defer(planted);
  });
  const backOffSeconds = (): number => {
    job.run(planted);
    job.run(planted);
    const ms = clock.nextTimeoutMs;
    t.equal(open, 0);
    clock.advance(ms);
    t.equal(open, 1);
    return ms / 1000;
  };
  t.same(Array.from({ length: 8 }, backOffSeconds), [1, 2, 4, 8, 16, 32, 60, 60]);
  clock.advance(bounds.jobStableMs + 1);
  t.equal(backOffSeconds(), 1);
  job.run(planted);
  job.stop();
  clock.advance(bounds.jobBackOffMaxMs);
  t.equal(open, 0, 'a stop cancels the restart');
});

await t.test('steps that hang are abandoned, but do not pile up', async (t) => {
  const clock = new MockClock(t);
  const warnings: string[] = [];
  const steps: (() => void)[] = [];
  testJob(t, warnings).start((job) => job.every(1000, () => new Promise<void>((end) => steps.push(end))));
  clock.advance(10 * bounds.jobStepMs);
  t.equal(steps.length, bounds.jobHungStepsMax);
  t.match(warnings[0], /^SIDE_JOB_FAILED: test: no result/);
  steps[0]!();
  await turn();
  clock.advance(1000);
  t.equal(steps.length, bounds.jobHungStepsMax + 1);
});

await t.test(
  'admin requests: a flood gets its share of the time, beside one that throws and one that hangs',
  async (t) => {
    const clock = new MockClock(t);
    const path = join(temporaryDirectory(t), 'admin');
    const [requests, costMs] = [12, 10];
    let served = 0;
    const discard = (): object => {
      clock.advance(costMs);
      return { served: ++served };
    };
    const server = await startAdminServer(path, { discard, status: planted, verdict: never });
    const hung = t.rejects(callDaemon(path, 'verdict', {}, { timeoutMs: Infinity }));
    await t.rejects(callDaemon(path, 'status'), { code: 'INTERNAL' });
    const startedAt = performance.now();
    const flood = Array.from({ length: requests }, () =>
      callDaemon(path, 'discard', {}, { timeoutMs: Infinity }),
    );
    t.ok(await clock.until(() => served === requests, 5));
    const { burst, perSecond } = bounds.operatorJobTime;
    t.ok(requests * costMs <= burst + 2 * costMs + ((performance.now() - startedAt) * perSecond) / 1000);
    t.ok(await clock.until(() => clock.nextTimeoutMs === Infinity, 5));
    await Promise.all(flood);
    await server.close();
    await hung;
  },
);

await t.test('a program that floods and hangs is killed with its children', async (t) => {
  const clock = new MockClock(t);
  const file = join(temporaryDirectory(t), 'pid');
  const ended = runProgram(testJob(t), ['sh', '-c', 'sleep 600 & echo $! >$0; yes >&2', file], {
    limitMs: 60_000,
  });
  t.ok(await clock.until(() => clock.nextTimeoutMs < 1000), 'its output is throttled');
  clock.advance(60_000);
  const failure = await ended;
  t.match(failure, { exited: false, detail: /timed out/ });
  t.ok(failure!.detail.length < 2 * bounds.logLineMaxChars);
  t.ok(await clock.until(() => commandLine(readPidFile(file)!) === null));
});

await t.test('guard.notify: a flood keeps the newest events, whatever their text', async (t) => {
  const clock = new MockClock(t);
  const file = join(temporaryDirectory(t), 'events');
  writeFileSync(file, '');
  const warnings: string[] = [];
  const event = {
    node: 'h1',
    source: 'cluster',
    decision: 'failover',
    reason: '',
    detail: '',
  } as EventRecord;
  const notifier = new Notifier(
    ['sh', '-c', 'echo "$FALCON_DETAIL" >>$0', file],
    (text) => warnings.push(text),
    () => false,
  );
  for (let i = 1; i <= 1000; i++) notifier.notify({ ...event, detail: `event\0${i}` });
  const lines = (): string[] => readFileSync(file, 'utf8').trim().split('\n');
  t.ok(await clock.until(() => lines().length === bounds.notifyWaitingMax, 1));
  t.ok(lines().includes('event 1000'));
  t.match(warnings.splice(0), [/936 events were dropped/]);

  new Notifier(
    ['/bin/true\0'],
    (text) => warnings.push(text),
    () => false,
  ).notify(event);
  t.ok(await clock.until(() => warnings.length > 0));
  t.match(warnings, [/^SIDE_JOB_FAILED: guard.notify/], 'an exception does not reach the caller');
});

function watchRig(t: Test) {
  const rig = {
    clock: new MockClock(t),
    job: testJob(t),
    log: planted as (text: string) => void,
    open: 0,
    observations: [] as Observation[],
    missing: [] as string[],
  };
  class HostWatcher {
    close = (): void => void rig.open--;
    constructor(_sources: unknown, listener: (source: string, text: string) => void) {
      rig.open++;
      rig.log = (text) => listener('log', `3,1,1,-;${text}`);
    }
  }
  new HostWatch(rig.job, {
    native: { HostWatcher },
    ...{ name: `falcon-test-${process.pid}`, hardware: false, links: ['eth0'] },
    devices: () => new Set(),
    missing: (what) => rig.missing.push(what),
    observed: (observation) => rig.observations.push(observation),
  }).start();
  return rig;
}

const fatalMessage = 'EDAC MC0: 1 UE memory read error on DIMM#0';

for (const [kind, message] of [
  ['corrected errors', 'EDAC MC0: 1 CE memory read error on DIMM#0'],
  ['errors of an unused device', 'nvme 0000:03:00.0: PCIe Bus Error: severity=Uncorrected (Fatal), type=x'],
] as const) {
  await t.test(`host watch: a storm of ${kind} hides no fatal one`, async (t) => {
    const { log, observations } = watchRig(t);
    for (let i = 0; i < 5000; i++) log(message);
    log(fatalMessage);
    t.ok(observations.length < 200, `${observations.length} observations`);
    t.match([observations[0], observations.at(-1)], [{ detail: message }, { detail: fatalMessage }]);
  });
}

await t.test('host watch: other messages hide no error that is like an earlier one', async (t) => {
  const { clock, job, log, observations } = watchRig(t);
  log(fatalMessage);
  clock.advance(60_000);
  for (let i = 0; i < 5000 && !job.isOverBudget; i++) log('IN=eth0 OUT= PROTO=TCP');
  t.ok(job.isOverBudget);
  log(fatalMessage);
  t.equal(observations.length, 2);
});

await t.test('host watch: a source that floods is closed, and read again later', async (t) => {
  const rig = watchRig(t);
  const { burst, perSecond } = bounds.kernelMessages;
  const flood = (): number => {
    let count = 0;
    for (; rig.open > 0 && count < 2 * burst; count++) rig.log('IN=eth0 OUT= PROTO=TCP');
    return count;
  };
  t.equal(flood(), burst + 1);
  rig.log(fatalMessage);
  t.same(rig.observations, [], 'what the addon had queued is not parsed');
  rig.clock.advance(bounds.kernelFloodPauseMs);
  rig.log(fatalMessage);
  t.match(rig.observations, [{ severity: 'fatal' }]);
  t.ok(flood() <= (perSecond * bounds.kernelFloodPauseMs) / 1000);
  t.equal(rig.missing.length, 1, 'it is reported once');
  rig.job.stop();
  rig.clock.advance(bounds.kernelFloodPauseMs);
  t.equal(rig.open, 0, 'a stopped job reopens nothing');
});

await t.test('a stored schedule with an endless interval is due at a valid date', async (t) => {
  const schedule = { everyMs: Number.MAX_SAFE_INTEGER } as Schedule;
  t.equal(dueAt(schedule, 0, { ok: true, startedAt: 0 } as ArchiveRun, 0), bounds.scheduleEveryMaxMs);
});
