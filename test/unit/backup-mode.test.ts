/** When `vm.backups: auto` makes backups passive, and active again. */
import t from 'tap';

import { BackupModePolicy, type CostSample, defaultBackupPolicy } from '../../src/backups/mode.js';
import type { BackupSetting } from '../../src/lib/release-mode.js';

const { windowMs, trialMinMs } = defaultBackupPolicy;

class Service {
  readonly policy: BackupModePolicy;
  private sample: CostSample = {
    now: 0,
    frames: 0,
    heldMs: 0,
    diskMiB: 0,
    pages: 0,
    bytes: 0,
    unsettled: false,
    canary: 'in-sync',
    obstacle: null,
  };

  /** Frames in a window, with each kind of backup. */
  activeFrames = 10;
  passiveFrames = 10;
  diskMiBPerWindow = 0;
  /** Sent for each of 1,000 dirty pages in a window. */
  bytesPerPage = 400;

  constructor(setting: BackupSetting = 'auto') {
    this.policy = new BackupModePolicy(setting, defaultBackupPolicy);
    this.policy.step(this.sample);
  }

  /** `cost`: the hold time with each kind of backup; null: no output. Returns when the mode changed. */
  run(
    ms: number,
    cost: { active: number; passive: number } | null,
    more: Partial<CostSample> = {},
  ): number[] {
    const changes: number[] = [];
    for (let passed = windowMs; passed <= ms; passed += windowMs) {
      const { mode } = this.policy.current;
      const { now, frames, heldMs, diskMiB, pages, bytes } = this.sample;
      const count = mode === 'active' ? this.activeFrames : this.passiveFrames;
      const output = cost && { frames: frames + count, heldMs: heldMs + count * cost[mode] };
      this.sample = {
        ...this.sample,
        now: now + windowMs,
        diskMiB: diskMiB + this.diskMiBPerWindow,
        pages: pages + 1000,
        bytes: bytes + 1000 * this.bytesPerPage,
        ...output,
      };
      this.policy.step({ ...this.sample, ...more });
      if (this.policy.current.mode !== mode) changes.push(passed);
    }
    return changes;
  }
}

const deterministic = { active: 0.3, passive: 2 };
const random = { active: 40, passive: 2 };

function withActiveBackups(): Service {
  const service = new Service();
  service.run(3 * trialMinMs, deterministic);
  return service;
}

void t.test('backups that agree become active, and stay so through a single divergence', async (t) => {
  t.same(new Service().policy.current, { mode: 'passive', reason: 'initial' });
  const service = withActiveBackups();
  t.same(service.run(windowMs, random), []);
  t.same(service.run(60_000, deterministic), []);
  t.same(service.policy.current, { mode: 'active', reason: 'cheaper' });
});

void t.test('no trial begins under a light load', async (t) => {
  const service = new Service();
  service.passiveFrames = 2;
  t.same(service.run(10 * trialMinMs, deterministic), []);
  service.passiveFrames = 10;
  t.equal(service.run(trialMinMs, deterministic).length, 1, 'but once it grows');
});

void t.test('no trial begins while the guest writes much to its disks', async (t) => {
  const service = new Service();
  service.diskMiBPerWindow = 1;
  t.same(service.run(10 * trialMinMs, deterministic), []);
  service.diskMiBPerWindow = 0.01;
  t.equal(service.run(trialMinMs, deterministic).length, 1, 'but soon after');
});

void t.test('no trial begins while the guest rewrites whole pages of its memory', async (t) => {
  const service = new Service();
  service.bytesPerPage = 4096;
  t.same(service.run(10 * trialMinMs, deterministic), []);
  service.bytesPerPage = 400;
  t.equal(service.run(trialMinMs, deterministic).length, 1, 'but soon after');
});

void t.test('a non-deterministic service makes them passive, with ever fewer trials', async (t) => {
  const service = withActiveBackups();
  const [first = Infinity, ...rest] = service.run(8 * trialMinMs, random);
  t.ok(first < 1000, `after ${first} ms`);
  const trials = rest.filter((_at, index) => index % 2 === 0);
  t.same(
    trials.map((at) => Math.floor(at / trialMinMs)),
    [1, 3, 7],
  );
  t.same(service.policy.current, { mode: 'passive', reason: 'cheaper' });
});

void t.test('no trial begins without a backup that output can do without', async (t) => {
  t.same(new Service().run(10 * trialMinMs, deterministic, { canary: 'needed' }), []);
});

void t.test('the other backups are tried only after the canary has passed', async (t) => {
  const outcome = (canary: CostSample['canary'], ms: number): unknown => {
    const service = new Service();
    service.run(trialMinMs, deterministic);
    service.run(ms, deterministic, { canary });
    return [service.policy.current.reason, service.policy.current.mode, service.policy.triesCanary];
  };
  t.same(outcome('in-sync', 2000), ['trial', 'active', true]);
  t.same(outcome('in-sync', 2100), ['trial', 'active', false]);
  t.same(outcome('behind', 4000), ['trial', 'active', true]);
  for (const failed of [outcome('behind', 4200), outcome('diverged', 100), outcome('needed', 100)])
    t.same(failed, ['cheaper', 'passive', false]);
});

void t.test('the canary is not failed for the checkpoints that the other backups still need', async (t) => {
  const service = new Service();
  service.run(trialMinMs, deterministic);
  service.activeFrames = 5;
  service.run(2100, { ...deterministic, active: 2 * deterministic.passive });
  service.activeFrames = 10;
  service.run(3000, deterministic);
  t.same(service.policy.current, { mode: 'active', reason: 'cheaper' });
});

void t.test('a canary that delays output many times over ends the trial', async (t) => {
  const service = new Service();
  service.run(trialMinMs + 1500, deterministic);
  t.equal(service.policy.triesCanary, true);
  t.same(service.run(1000, random), [3 * windowMs]);
});

void t.test('an idle VM has no trials', async (t) => {
  t.same(new Service().run(10 * trialMinMs, null), []);
});

void t.test('a trial fails if clients get less done, however briefly output is held', async (t) => {
  const service = new Service();
  service.activeFrames = 7;
  t.equal(service.run(2 * trialMinMs, deterministic).length, 2);
  t.equal(service.policy.current.mode, 'passive');
});

void t.test('costs that are about equal cause no switch', async (t) => {
  t.same(withActiveBackups().run(10 * trialMinMs, { active: 2.3, passive: 2 }), []);
});

void t.test('the wait for a joining backup is no cost of a mode', async (t) => {
  t.same(withActiveBackups().run(5000, random, { unsettled: true }), []);
});

void t.test('a new primary continues with the kind of backups that was chosen', async (t) => {
  const { policy } = new Service();
  policy.lead('active');
  t.same(policy.current, { mode: 'active', reason: 'inherited' });
});

void t.test('active backups count as chosen only after a trial that they have passed', async (t) => {
  const service = new Service();
  t.equal(service.policy.choseActive, false);
  service.run(trialMinMs + windowMs, deterministic);
  t.same(service.policy.current, { mode: 'active', reason: 'trial' });
  t.equal(service.policy.choseActive, false);
  service.run(trialMinMs, deterministic);
  t.equal(service.policy.choseActive, true);
  service.run(1000, random);
  t.equal(service.policy.choseActive, false, 'and only while they are cheaper');
  t.equal(new Service('active').policy.choseActive, false);
});

void t.test('a configured kind holds, except during a rolling upgrade', async (t) => {
  t.same(new Service('active').run(5000, random), []);
  const service = new Service('passive');
  t.same(service.run(2 * trialMinMs, deterministic), []);
  service.run(windowMs, random, { obstacle: 'unsupported' });
  t.same(service.policy.current, { mode: 'active', reason: 'unsupported' });
  service.run(windowMs, random);
  t.same(service.policy.current, { mode: 'passive', reason: 'configured' });
});
