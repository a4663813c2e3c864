/** When scheduled backups run, and how their troubles show. */
import t from 'tap';

import { AllowedPaths } from '../../src/api/host/allowed-paths.js';
import { parseTarget } from '../../src/api/archive/target.js';
import { parseTimeOfDay } from '../../src/cli/time-of-day.js';
import { reportedOutcome } from '../../src/daemon/archive/job.js';
import { covers, emptyRecord, mergeRecords } from '../../src/guest/record.js';
import { dueAt, hasWarning, stateOf } from '../../src/guest/schedule.js';
import { bounds } from '../../src/lib/bounds.js';
import { scheduleProblem } from '../../src/operations/observe/schedule-text.js';
import { isRecordEntry } from '../../src/state/record-schema.js';
import { codeOf } from '../support/error-code.js';

const hour = 3_600_000;
const schedule = { everyMs: hour, target: '/backups', repository: 'r', keepDaily: 7, keepWeekly: 4 };
const good = {
  view: 1,
  count: 1,
  repository: 'r',
  startedAt: 10 * hour,
  endedAt: 10 * hour + 9,
  ok: true,
  detail: '',
  succeededAt: 10 * hour,
};
const bad = { ...good, count: 2, startedAt: 11 * hour, endedAt: 11 * hour + 9, ok: false };

void t.test('a backup is due at once, after its interval, and soon after a failure', async (t) => {
  t.equal(dueAt(schedule, 0, null, 5), 5);
  t.equal(dueAt(schedule, 0, good, 10 * hour + 20), 11 * hour);
  t.equal(dueAt(schedule, 0, bad, 11 * hour + 20), bad.endedAt + bounds.scheduleRetryMs);
  t.equal(dueAt(schedule, 0, good, hour), hour, "another host's wrong clock delays none");
});

void t.test('a time of day holds, however late the last backup began', async (t) => {
  const due = (everyHours: number, startedHour: number | null, since = 5 * hour): number => {
    const timed = { ...schedule, everyMs: everyHours * hour, timeOfDayMs: 2 * hour };
    const run = startedHour === null ? null : { ...good, startedAt: startedHour * hour };
    return dueAt(timed, since, run, 30 * hour) / hour;
  };
  t.same([due(24, null), due(168, null), due(6, null)], [26, 26, 8], 'the first waits for it');
  t.same([due(24, 2), due(24, 2.5), due(24, 25.9), due(24, 26)], [26, 26, 26, 50]);
  t.same([due(6, 2), due(6, 9), due(168, 2), due(168, 9)], [8, 14, 170, 170]);
  t.same([due(24, 9000), due(24, null, 9000 * hour)], [30, 30], 'a wrong clock delays none');
  const hoursOf = (text: string): number => parseTimeOfDay(text, '--at') / hour;
  t.same(['2:30', '02:30Z', '00:30+01:00', '23:00-0530', '02:00+02'].map(hoursOf), [2.5, 2.5, 23.5, 4.5, 0]);
  for (const text of ['', '2', '24:00', '02:60', '2:30pm', '02:30+25'])
    t.equal(
      codeOf(() => hoursOf(text)),
      'USAGE',
      text,
    );
});

void t.test('it is overdue after two intervals without a success', async (t) => {
  t.equal(stateOf(schedule, 9 * hour, null, 11 * hour), 'ok');
  t.equal(stateOf(schedule, 9 * hour, null, 11 * hour + 1), 'overdue');
  t.equal(stateOf(schedule, 0, good, 12 * hour), 'ok');
  t.equal(stateOf(schedule, 0, bad, 12 * hour), 'failed');
  t.equal(stateOf(schedule, 0, bad, 12 * hour + 1), 'overdue');
});

void t.test('what a stored backup has found shows in health, and causes no retry', async (t) => {
  const clean = { summary: 'stored', warnings: [], crashReason: null, damaged: 0, verifiedAt: null };
  const cases: [report: object, text: string | undefined][] = [
    [{}, undefined],
    [{ damaged: 2 }, '2 backup points cannot be restored'],
    [{ crashReason: 'no hook' }, 'the last backup is only crash-consistent (no hook)'],
    [{ warnings: ['no room'] }, 'the last backup warns: no room'],
    [{ damaged: 'many' }, 'the last backup warns: its report cannot be read'],
  ];
  for (const [report, text] of cases) {
    const run = { ...good, ...reportedOutcome(JSON.stringify({ ...clean, ...report })) };
    const state = stateOf(schedule, 0, run, run.endedAt);
    const times = { runningSince: null, dueAt: '', succeededAt: null, last: null };
    const status = { ...schedule, ...times, state, accepted: true, findings: run.findings! };
    t.equal(scheduleProblem('/vm', [], status)?.text, text);
    t.same([state, hasWarning(run.findings)], ['ok', text !== undefined]);
    t.equal(dueAt(schedule, 0, run, run.endedAt), 11 * hour);
    t.ok(isRecordEntry({ ...emptyRecord, backupRun: run }));
  }
  t.notOk(isRecordEntry({ ...emptyRecord, backupRun: { ...good, findings: { warnings: 1 } } }));
});

void t.test("an outcome never replaces an operator's schedule, in any order", async (t) => {
  const set = { ...emptyRecord, schedule: { view: 1, count: 1, schedule, since: 0 } };
  const off = { ...emptyRecord, schedule: { view: 2, count: 1, schedule: null, since: 0 } };
  const ran = { ...emptyRecord, backupRun: { ...good, view: 3 } };
  for (const order of [
    [set, off, ran],
    [ran, off, set],
  ])
    t.same(order.reduce(mergeRecords, emptyRecord), { ...off, ...ran });
  t.notOk(covers(set, ran));
  t.ok([set, off, ran].every(isRecordEntry));
  t.notOk(isRecordEntry({ ...ran, backupRun: { ...good, startedAt: 2 ** 53 - 1 } }));
});

void t.test('targets', async (t) => {
  t.same(parseTarget('me@vault:2222:/srv/a/../b'), { ssh: 'me@vault:2222', directory: '/srv/b' });
  t.same(parseTarget('/srv/a:/b'), { ssh: null, directory: '/srv/a:/b' });
  for (const text of ['', 'vault:relative', '-oProxyCommand=x:/srv'])
    t.equal(
      codeOf(() => parseTarget(text)),
      'USAGE',
      text,
    );
  const list = new AllowedPaths(['/srv/', 'me@vault:/srv/']);
  const allowed = ['/srv/a', 'me@vault:/srv/a', 'me@other:/srv/a', '/srv/../etc', 'me@vault:/srv/../etc'];
  t.same(
    allowed.map((text) => list.allowsTarget(parseTarget(text))),
    [true, true, false, false, false],
  );
});
