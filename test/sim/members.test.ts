/** Members are added and removed under load, with host deaths at each step, and a lost majority is recovered from. */
import t from 'tap';

import { advanceRecovery } from '../../src/engine/recovery.js';
import type { Drill } from './drill.js';
import { verdictOf } from './engine.js';
import { addMember, recoverFrom, removeMember, stepsMax, withDeaths, withMembers } from './member-drills.js';
import { changeMembers } from './members.js';
import { modesOf } from './run.js';

/** SEEDS=n runs every case with n seeds. */
const seeds = Array.from({ length: Number(process.env['SEEDS'] ?? 1) }, (_unused, at) => at + 1);

for (const seed of seeds) {
  void t.test(
    `1 to 5 members, back to 1 and to 3 again over the same connections, seed ${seed}`,
    async (t) => {
      await withMembers(seed, 1, async (drill) => {
        const tolerated: (number | undefined)[] = [];
        for (const [at, step] of [...'++++----++'].entries()) {
          await (step === '+'
            ? addMember(drill, `n${at}`)
            : removeMember(drill, drill.random.pick(drill.alive)));
          await drill.recover();
          tolerated.push(verdictOf(await drill.primary())?.tolerated);
        }
        t.same(tolerated, [0, 1, 1, 2, 1, 1, 0, 0, 0, 1]);
        t.equal(drill.judge.boots, 1);
      });
    },
  );

  for (const type of ['add', 'remove'] as const) {
    for (let step = 1; step <= stepsMax[type]; step++) {
      void t.test(`hosts die at step ${step} of member ${type}, seed ${seed}`, async (t) => {
        const turn = seed + step;
        const members = (type === 'add' ? [3, 4, 3, 1, 2] : [5, 4, 3, 4, 2])[turn % 5]!;
        await withMembers(100 * seed + step, members, async (drill) => {
          const node = drill.random.pick(drill.alive);
          const operation = (): Promise<void> =>
            type === 'add' ? addMember(drill, 'new') : removeMember(drill, node);
          await withDeaths(drill, operation, step, members > 2 && turn % 3 > 0 ? 'tolerated' : 'any');
          t.equal(verdictOf(await drill.primary())?.members.length, members + (type === 'add' ? 1 : -1));
        });
      });
    }
  }

  void t.test(
    `a survivor in sync keeps all records and connections, and shuts the others out, seed ${seed}`,
    async (t) => {
      await withMembers(seed, 3, async (drill) => {
        const lost = await drill.primary();
        t.match(advanceRecovery(lost.engine!), { refused: /majority/ });
        drill.ledger.quiet = true;
        await drill.until('clients are not served', () => drill.ledger.idle);
        await drill.pass(100);
        const { node } = verdictOf(lost)!.members.find(
          (one) => one.node !== lost.id && one.standing === 'in-sync',
        )!;
        const survivor = drill.world.nodes[node]!;
        await recoverFrom(drill, survivor);
        await drill.recover();
        drill.checkers.removed(lost);
        drill.start(lost);
        await drill.pass(1000);
        t.equal(survivor.engine?.peers.connected.size, 0);
        for (const name of ['n1', 'n2']) await addMember(drill, name);
        await drill.recover();
        t.equal(drill.judge.boots, 1);
      });
    },
  );

  for (const release of ['compared', 'synchronised'] as const) {
    void t.test(
      `with hold, a survivor releases nothing until a member is added: ${release}, seed ${seed}`,
      async (t) => {
        const script = async (drill: Drill) => {
          const survivor = await drill.primary();
          await recoverFrom(drill, survivor);
          const answered = drill.ledger.probe();
          t.notOk(await drill.pass(2000, answered), 'no client gets a response');
          t.equal(verdictOf(survivor)?.outage, 'held');
          await addMember(drill, 'new');
          await drill.until('clients are not served', answered);
        };
        await withMembers(seed, 3, script, { ...modesOf(seed, release, undefined), whenUnprotected: 'hold' });
      },
    );
  }

  void t.test(`a removal right after unnoticed deaths costs no majority, seed ${seed}`, async (t) => {
    await withMembers(seed, 5, async (drill) => {
      const [removed, ...dying] = drill.backups.slice(0, 3);
      await drill.pass(500);
      for (const node of dying) drill.killSilently(node);
      const change = { type: 'remove', name: removed!.seat.name } as const;
      const primary = await drill.primary();
      void changeMembers(primary, change);
      await drill.pass(1000);
      await drill.served();
      t.equal(verdictOf(primary)?.members.length, 5);
    });
  });

  void t.test(`a survivor that has restarted boots from its disk, seed ${seed}`, async (t) => {
    await withMembers(seed, 3, async (drill) => {
      const survivor = drill.random.pick(drill.backups);
      drill.judge.allowBoot();
      for (const node of drill.alive) drill.killSilently(node);
      drill.start(survivor);
      drill.judge.operatorChose(survivor);
      drill.checkers.forgetAfter(survivor);
      await recoverFrom(drill, survivor);
      await drill.recover();
      t.equal(drill.judge.boots, 2);
    });
  });
}

void t.test('a recovery that could not be stored does not take effect later', async (t) => {
  await withMembers(1, 3, async (drill) => {
    const survivor = drill.backups[0]!;
    drill.fault();
    drill.isolate(survivor, true);
    await drill.pass(500);
    survivor.seat.readOnly = true;
    t.equal(advanceRecovery(survivor.engine!), 'pending');
    await drill.pass(100);
    survivor.seat.readOnly = false;
    await drill.pass(1000);
    t.equal(survivor.engine!.membership.current.recoveries, 0);
  });
});
