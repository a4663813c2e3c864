/** Changes of the running VM's machine. */
import t, { type Test } from 'tap';

import { driveName } from './devices.js';
import { Drill } from './drill.js';
import { scriptedPlan } from './drill-run.js';
import { verdictOf } from './engine.js';
import { testMachineChanges } from './machine-tests.js';
import { killTolerated } from './mishaps.js';
import { deployment } from './settings.js';
import type { WorldOptions } from './world.js';

testMachineChanges('rotating');

const image = 'a'.repeat(64);

async function protectedDrill(t: Test, world: Partial<WorldOptions>): Promise<Drill> {
  const drill = new Drill(scriptedPlan(1, [], world).world);
  t.teardown(() => drill.world.close());
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  await drill.recover();
  return drill;
}

for (const backups of ['passive', 'active'] as const) {
  void t.test(`a ${backups} backup that lacks the image does not count until it has it`, async (t) => {
    const drill = await protectedDrill(t, { ...deployment, backups });
    const [primary, backup] = [await drill.primary(), drill.backups[0]!];
    const { vm, core } = primary.engine!;
    backup.machine.lacksImages = true;
    const drives = [{ name: driveName, image, label: '' }];
    await drill.answer(
      'insert',
      vm.admin.media.change(() => ({ drives }), core.status.view),
    );
    await drill.until(
      'the guest gets no image',
      () => primary.guest?.devices.state.drives[0]?.image === image,
    );
    t.match(verdictOf(primary), {
      tolerated: 0,
      members: { [backup.id]: { reason: { code: 'MACHINE_DIFFERS' } } },
    });
    await drill.served();
    t.match(backup.engine?.vm.admin.machine.failure, image);
    backup.machine.lacksImages = false;
    await drill.recover();
    t.same(backup.guest?.devices.description, primary.guest?.devices.description);
  });

  void t.test(`a rescue image lasts for one boot, with a ${backups} backup`, async (t) => {
    const drill = await protectedDrill(t, { ...deployment, backups });
    const { vm, core } = (await drill.primary()).engine!;
    const rescues = (): unknown[] => drill.hosts.map(({ guest }) => guest?.devices.state.rescue);
    const reset = async (): Promise<void> => {
      const { boots } = drill.judge;
      drill.judge.requireBoot();
      (await drill.primary()).guest?.halt('reset');
      await drill.until('the VM does not boot', () => drill.judge.boots > boots);
      await drill.recover();
    };
    await drill.answer(
      'rescue',
      vm.admin.media.change(() => ({ nextRescue: { image, label: '' } }), core.status.view),
    );
    t.same(rescues(), [null, null], 'the running guest has no such drive');
    await reset();
    await killTolerated(drill);
    await drill.recover();
    t.same(rescues(), [image, image], 'a failover and a new backup keep it');
    await reset();
    t.same(rescues(), [null, null]);
  });
}

void t.test('the VM stays protected while its primary cannot prepare a hot-plug', async (t) => {
  const drill = await protectedDrill(t, deployment);
  const primary = await drill.primary();
  const { vm, core } = primary.engine!;
  primary.machine.lacksRoom = true;
  const current = { id: 'larger', spec: '' };
  await drill.answer('disk add', vm.admin.shape.hotPlug({ current, next: null }, core.status.view));
  t.notOk(await drill.pass(1000, () => drill.tolerated === 0));
  t.match(vm.admin.hotPlug.failure, /ENOSPC|No space/);
  primary.machine.lacksRoom = false;
  await drill.until('the guest gets no device', () => primary.guest?.devices.shape === current.id);
  await drill.recover();
  t.equal(drill.judge.boots, 1);
});
