/** When a daemon isolates its VM, with a repository and an engine that the test controls. */
import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';

import type { RepositoryState, StateRequest } from '../../src/api/archive/repository-state.js';
import { OwnerWatch } from '../../src/daemon/archive/owner-watch.js';
import type { ReplicaEngine } from '../../src/engine/replica.js';
import type { ScheduleOrder } from '../../src/guest/schedule.js';
import type { Isolation } from '../../src/guest/verdict.js';
import { bounds } from '../../src/lib/bounds.js';
import { MockClock } from '../support/mock-clock.js';

const clock = new MockClock(t);
const schedule = { everyMs: 60_000, target: '/points', repository: 'r', keepDaily: 7, keepWeekly: 4 };
const scheduled: ScheduleOrder = { view: 1, count: 1, since: 0, schedule };
const own: RepositoryState = {
  ...{ id: 'r', owner: 'a', former: [], term: 0 },
  ...{ hasPoints: true, retention: null, schedule: null, standbys: [] },
};
const taken = { ...own, owner: 'b', former: ['a'], term: 1 };
const waits = { repository: '/points', replacedBy: null };
const replaced = { ...waits, replacedBy: 'b' };

class Member {
  isolation: Isolation | null = null;
  role = 'primary';
  /** null: the repository hangs. */
  answer: RepositoryState | Error | null;
  readonly record: { schedule?: ScheduleOrder };
  readonly requests: StateRequest[] = [];
  readonly announced: string[] = [];
  private readonly watch: OwnerWatch;

  constructor(order: ScheduleOrder | null, answer: Member['answer'], afterMs = 60_000) {
    clock.advance(afterMs);
    this.answer = answer;
    this.record = order === null ? {} : { schedule: order };
    const vm = {
      verdict: () => ({ members: [{ standing: 'in-sync' }] }),
      isolate: (isolation: Isolation | null) => (this.isolation = isolation),
      roster: { isReachable: () => this.role === 'backup' },
      record: {
        current: this.record,
        commit: async (part: object) => Object.assign(this.record, part),
        adoptSchedule: (schedule: ScheduleOrder) => (this.record.schedule = schedule),
      },
    };
    const engine = { primary: 0, core: { status: { view: 2 } }, vm };
    this.watch = new OwnerWatch({
      engine: Object.defineProperty(engine, 'role', { get: () => this.role }) as unknown as ReplicaEngine,
      ...{ cluster: 'a', machine: { mac: 'm', uuid: null }, whyRefused: () => null, warn: () => undefined },
      onReplaced: (successor) => this.announced.push(successor),
      ask: (_target, request) => {
        const { answer } = this;
        this.requests.push(request);
        if (answer === null) return new Promise(() => undefined);
        return answer instanceof Error ? Promise.reject(answer) : Promise.resolve(answer);
      },
    });
  }

  async run(ms: number): Promise<Isolation | null> {
    for (let left = ms; ; left -= bounds.ownerTickMs) {
      this.watch.look();
      await turn();
      if (left <= 0) return this.isolation;
      clock.advance(bounds.ownerTickMs);
    }
  }
}

void t.test('a start waits for the repository, and for seconds at most', async (t) => {
  t.equal(new Member(null, null).isolation, null, 'not without one');
  for (const [answer, ms] of [
    [own, 0],
    [new Error('no route'), bounds.ownerRetryMs],
  ] as const) {
    const member = new Member(scheduled, answer);
    t.same(member.isolation, waits);
    t.equal(await member.run(ms), null);
  }
  const member = new Member(scheduled, null);
  t.same(await member.run(bounds.replacedCheckMs - bounds.ownerTickMs), waits);
  t.equal(await member.run(bounds.ownerTickMs), null);
  t.equal(new Member(scheduled, null, 1000).isolation, null, 'a restart for a hot-plug does not wait');
});

void t.test('a site that runs through a partition is isolated after it, and stays so', async (t) => {
  const member = new Member(scheduled, new Error('no route'));
  t.equal(await member.run(600_000), null);
  member.answer = taken;
  t.same(await member.run(bounds.ownerCheckMs), replaced);
  t.same(member.announced, ['b']);
  const restarted = new Member(member.record.schedule!, new Error('no route'));
  t.same(await restarted.run(60_000), replaced);
  restarted.answer = { ...own, term: 2 };
  t.equal(await restarted.run(bounds.ownerCheckMs), null, 'until it owns the repository again');
});

void t.test('a backup passes a successor on to a primary that cannot read the repository', async (t) => {
  const backup = new Member(scheduled, own);
  backup.role = 'backup';
  await backup.run(0);
  backup.answer = taken;
  await backup.run(bounds.ownerBackupCheckMs);
  t.match(backup.record.schedule, { view: 1, count: 2, tenure: { successor: 'b' } });
  t.same(await new Member(backup.record.schedule!, new Error('no key')).run(60_000), replaced);
});

void t.test('a site that had no primary asks before it serves again', async (t) => {
  const member = new Member(scheduled, own);
  await member.run(0);
  member.role = 'candidate';
  t.equal(await member.run(bounds.leaderlessMs), null, 'a failover does not wait');
  t.same(await member.run(60_000), waits);
  member.answer = taken;
  member.role = 'primary';
  t.same(await member.run(0), replaced);
});

void t.test('a site that was promoted without its repository takes it later', async (t) => {
  const tenure = { target: '/points', repository: 'r', term: 1, isClaimed: true } as const;
  const member = new Member({ ...scheduled, schedule: null, tenure }, new Error('no route'));
  t.equal(await member.run(60_000), null);
  member.answer = { ...own, term: 2, schedule: { target: 'vault:/points', everyMs: 120_000 } };
  t.equal(await member.run(bounds.ownerCheckMs), null);
  t.same(member.requests[0], { cluster: 'a', take: { mac: 'm', uuid: null, id: 'r', term: 1 } });
  t.same(member.record.schedule?.tenure, { target: '/points', repository: 'r', term: 2 });
  t.match(member.record.schedule?.schedule, { everyMs: 120_000, keepsAll: true });
});
