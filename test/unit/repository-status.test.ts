/** A repository's retention, owner and standbys, and what a cluster concludes from them. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import {
  inheritedSchedule,
  keepingOf,
  type RepositoryState,
} from '../../src/api/archive/repository-state.js';
import { mayServe, type Tenure, tenureAfter } from '../../src/guest/tenure.js';
import { bounds } from '../../src/lib/bounds.js';
import { pump } from '../../src/operations/archive/archive-store.js';
import { answerRequest, repositoryStatus } from '../../src/operations/archive/repository-status.js';
import { openRepository } from '../../src/operations/archive/repository.js';
import { presentRetention, retentionAfter } from '../../src/operations/archive/schedule.js';
import { Work } from '../../src/operations/archive/work.js';
import { sshToHere } from '../support/points.js';
import { refusal } from '../support/refusal.js';
import { day, order, start } from '../support/repository/model-vm.js';
import { SmallVm } from '../support/repository/small-vm.js';

const [first, second, third] = [order.cluster, 'shop-dr-11111111', 'shop-dr-22222222'];
const machine = { mac: '52:54:00:00:00:01', uuid: null };
const [long, short] = [
  { keepDaily: 30, keepWeekly: 4 },
  { keepDaily: 2, keepWeekly: 0 },
];

/** With daily points, and no retention. */
async function filled(t: ConstructorParameters<typeof SmallVm>[0], days: number): Promise<SmallVm> {
  const vm = new SmallVm(t);
  vm.machine = { mac: machine.mac };
  for (let index = 0; index < days; index++) await vm.backUp(start + index * day);
  return vm;
}

const stateOf = (vm: SmallVm): RepositoryState => answerRequest(vm.repository, {});
const take = (vm: SmallVm, cluster: string, term: number | null = null): RepositoryState =>
  answerRequest(vm.repository, { cluster, take: { ...machine, id: null, term } });
const tenureIn = ({ id, term }: RepositoryState): Tenure => ({ target: '/points', repository: id, term });

void t.test("a successor's schedule shortens no retention", async (t) => {
  const vm = await filled(t, 12);
  const { id } = stateOf(vm);
  t.match(await vm.backUp(start + 12 * day, { id }), { pruned: 0 }, 'with none known, nothing expires');
  t.equal(presentRetention(stateOf(vm), undefined), null);
  await vm.backUp(start + 13 * day, { id, retention: long });
  t.same(stateOf(vm).retention, long, 'it learns that of its schedule');

  vm.cluster = second;
  t.same(presentRetention(take(vm, second), undefined), long);
  answerRequest(vm.repository, { cluster: second, retention: { ...short, isTyped: false } });
  t.match(await vm.backUp(start + 14 * day, { id, retention: short }), { pruned: 0 });
  answerRequest(vm.repository, { cluster: first, retention: { ...short, isTyped: true } });
  t.same(stateOf(vm).retention, long, 'nor does an order at the former site');

  await vm.backUp(start + 15 * day, { id });
  const before = vm.points.map(({ at }) => new Date(at).toISOString());
  const { expiring } = answerRequest(vm.repository, { preview: short });
  t.same(expiring, before.slice(0, -2), 'the preview names what a typed one removes');
  answerRequest(vm.repository, { cluster: second, retention: { ...short, isTyped: true } });
  await vm.backUp(start + 16 * day, { id });
  t.equal(vm.points.length, 2);
  vm.check();
});

void t.test('a damaged record of the retention expires nothing', async (t) => {
  const vm = await filled(t, 5);
  const { id } = answerRequest(vm.repository, { cluster: first, retention: { ...long, isTyped: true } });
  const file = join(vm.repository, '.falcon-policy.json');
  writeFileSync(file, readFileSync(file, 'utf8').replace(':30', ':1').replace(':4', ':0'));
  t.match(await vm.backUp(start + 5 * day, { id }), { pruned: 0 });
  t.equal(stateOf(vm).retention, null);
});

void t.test('only what is typed replaces a retention', async (t) => {
  const state = stateOf(await filled(t, 1));
  const empty = { ...state, hasPoints: false };
  const schedule = { everyMs: day, target: '/points', repository: 'other', ...short };
  t.same(presentRetention(empty, undefined), { keepDaily: 7, keepWeekly: 4 });
  t.same(presentRetention(empty, schedule), short);
  t.equal(presentRetention(state, schedule), null, 'that of another repository does not apply to its points');
  t.same(presentRetention(state, { ...schedule, repository: state.id! }), short);
  t.equal(presentRetention(state, { ...schedule, repository: state.id!, ...keepingOf(null) }), null);
  t.same(retentionAfter({ keepDaily: 3, keepWeekly: null }, long), { keepDaily: 3, keepWeekly: 4 });
  t.same(retentionAfter({ keepDaily: 3, keepWeekly: null }, null), { keepDaily: 3, keepWeekly: 999 });
});

void t.test('a promotion does not wait for a backup, which then stores nothing', async (t) => {
  const vm = await filled(t, 1);
  const schedule = { target: 'vault:/points', everyMs: 60_000 };
  const known = tenureIn(answerRequest(vm.repository, { cluster: first, schedule }));
  const context = { work: new Work(() => undefined), warn: () => undefined, openImage: vm.openImage };
  const running = await openRepository(vm.repository, order, context);
  const taken = take(vm, second);
  const stored = pump((sink) => vm.send(sink, running.base, start + day), running.receive);
  t.match(await refusal(stored.finally(() => running.close())), /^BACKUP_REFUSED .*has replaced/);
  t.equal(vm.points.length, 1);
  t.notMatch(await refusal(vm.backUp(start + day)), /--continue/);
  t.same(inheritedSchedule(taken, '/here'), {
    ...schedule,
    ...keepingOf(null),
    target: '/here',
    repository: taken.id,
  });
  t.same([mayServe(first, known, taken), mayServe(second, tenureIn(taken), taken)], [false, true]);
});

void t.test('which cluster may serve', async (t) => {
  const vm = await filled(t, 1);
  const original = stateOf(vm);
  const claim: Tenure = { ...tenureIn(original), isClaimed: true };
  t.ok(mayServe(first, tenureIn(original), null), 'an unreachable repository stops no VM');
  t.ok(mayServe(second, claim, original), 'nor does one that a promoted site has yet to take');

  const taken = take(vm, second, claim.term);
  const replaced = tenureAfter(first, tenureIn(original), taken);
  t.same(tenureAfter(second, claim, taken), tenureIn(taken));
  t.notOk(mayServe(first, replaced, null), 'a replaced site stays so while the repository is away');
  t.notOk(mayServe(first, replaced, original), 'and beside an older copy of it');
  t.ok(mayServe(first, tenureIn(original), { ...taken, id: 'another' }));
  t.notOk(mayServe(third, claim, take(vm, third, claim.term)), 'of two claims only the first holds');

  const back = take(vm, first);
  t.ok(mayServe(first, replaced, back), 'a failback');
  t.notOk(mayServe(second, tenureIn(taken), back));
  t.equal(take(vm, second, claim.term).owner, first, 'an old claim takes nothing');

  rmSync(join(vm.repository, 'repository.json'));
  t.ok(mayServe(second, tenureIn(original), stateOf(vm)), 'an owner that is only inferred stops no VM');
  t.notOk(mayServe(first, tenureIn(back), take(vm, third)), 'a promotion counts after that loss too');
});

void t.test('a standby that has stopped following', async (t) => {
  const vm = await filled(t, 1);
  const later = start + 2 * day;
  const report = (isContinuous: boolean, problem: string | null = null): unknown =>
    answerRequest(
      vm.repository,
      { cluster: second, follows: { point: vm.points.at(-1)!.name, problem, isContinuous } },
      start,
    );
  const problems = (now: number): unknown[] =>
    answerRequest(vm.repository, {}, now).standbys.map(({ problem }) => problem);
  report(true);
  t.same(problems(start + bounds.standbySilentMs - 1), [null]);
  t.match(problems(later), [/has not reported/]);
  report(true, 'no room');
  t.match(problems(start), [/has failed: no room/]);
  report(false);
  t.same(problems(later), [null], 'one that is updated by hand has the newest point');
  await vm.backUp(start + day);
  t.match(problems(later), [/lacks the newest point/]);
  t.same(answerRequest(vm.repository, { forget: second }).standbys, []);
  report(true);
  t.same(take(vm, second).standbys, [], 'a promotion ends it');
});

void t.test('the state of a repository on another machine', async (t) => {
  const vm = await filled(t, 1);
  const place = { target: { ssh: 'vault', directory: vm.repository }, host: null };
  sshToHere(t, `exec falcon points restricted ${vm.repository}`);
  const request = { cluster: second, take: { ...machine, id: null, term: null } };
  t.match(await repositoryStatus(place, request), { owner: second, former: [first] });
  sshToHere(t, 'echo "falcon: USAGE: wrong usage: unknown command" >&2; exit 2');
  t.match(await refusal(repositoryStatus(place)), /^VERSION_MISMATCH/);
});
