/** When `vm.backups: auto` makes backups passive, and active again. */
import t from 'tap';

import { BackupModePolicy, defaultBackupPolicy } from '../../src/guest/backup-mode.js';
import type { CostSample } from '../../src/guest/backup-mode.js';
import type { BackupSetting } from '../../src/lib/release-mode.js';

const { windowMs, trialMinMs } = defaultBackupPolicy;

class Service {
  readonly policy: BackupModePolicy;
  private sample: CostSample = { now: 0, frames: 0, heldMs: 0, unsettled: false, obstacle: null };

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
      const { now, frames, heldMs } = this.sample;
      const output = cost && { frames: frames + 10, heldMs: heldMs + 10 * cost[mode] };
      this.sample = { ...this.sample, now: now + windowMs, ...output };
      this.policy.step({ ...this.sample, ...more });
      if (this.policy.current.mode !== mode) changes.push(passed);
    }
    return changes;
  }
}

const deterministic = { active: 0.3, passive: 2 };
const random = { active: 40, passive: 2 };

void t.test('backups that agree stay active through a single divergence', async (t) => {
  const service = new Service();
  t.same(service.run(60_000, deterministic), []);
  t.same(service.run(windowMs, random), []);
  t.same(service.run(60_000, deterministic), []);
});

void t.test('a non-deterministic service makes them passive, with ever fewer trials', async (t) => {
  const service = new Service();
  const [first = 0, ...rest] = service.run(8 * trialMinMs, random);
  t.ok(first < 1000, `after ${first} ms`);
  const trials = rest.filter((_at, index) => index % 2 === 0);
  t.same(
    trials.map((at) => Math.floor(at / trialMinMs)),
    [1, 3, 7],
  );
  t.same(service.policy.current, { mode: 'passive', reason: 'cheaper' });
});

void t.test('they become active again when that pays, and not while the VM is idle', async (t) => {
  const service = new Service();
  service.run(1000, random);
  t.same(service.run(10 * trialMinMs, null), []);
  t.equal(service.run(2 * trialMinMs, deterministic).length, 1);
  t.same(service.policy.current, { mode: 'active', reason: 'cheaper' });
});

void t.test('costs that are about equal cause no switch', async (t) => {
  t.same(new Service().run(10 * trialMinMs, { active: 3.5, passive: 3 }), []);
});

void t.test('the wait for a joining backup is no cost of a mode', async (t) => {
  t.same(new Service().run(5000, random, { unsettled: true }), []);
});

void t.test('a new primary continues with passive backups', async (t) => {
  const { policy } = new Service();
  policy.lead(0, true);
  t.same(policy.current, { mode: 'passive', reason: 'inherited' });
});

void t.test('a configured kind holds, except during a rolling upgrade', async (t) => {
  t.same(new Service('active').run(5000, random), []);
  const service = new Service('passive');
  t.same(service.run(2 * trialMinMs, deterministic), []);
  service.run(windowMs, random, { obstacle: 'older-member' });
  t.same(service.policy.current, { mode: 'active', reason: 'older-member' });
  service.run(windowMs, random);
  t.same(service.policy.current, { mode: 'passive', reason: 'configured' });
});
