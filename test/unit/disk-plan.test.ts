/** The disks that a revert or a standby takes from a point, and what a member that was away makes of that. */
import t from 'tap';

import { portableVm } from '../../src/api/archive/manifest.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { withLayout } from '../../src/api/directory/disk-layout.js';
import { describeChanges, qemuVmOf, shapeOf } from '../../src/api/directory/vm-shape.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import { isLaterOrder, orderOf } from '../../src/guest/shape.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { removeDisk } from '../../src/operations/hardware/remove-disk.js';
import {
  addDisk,
  growDisk,
  setResources,
  type ShapeEdit,
} from '../../src/operations/hardware/shape-edits.js';
import {
  type DiskPlan,
  layoutOf,
  type MemberLayout,
  namesOf,
  planDisks,
} from '../../src/operations/revert/disk-plan.js';
import { temporaryDirectory } from '../support/directory.js';
import { changed, machinesIn } from '../support/settings.js';

const directory = temporaryDirectory(t);
const machines = machinesIn(directory);
const add = (name: string): ShapeEdit => addDisk({ sizeMiB: 4, name, bus: 'virtio-blk', paths: new Map() });
const after = (config: ClusterConfig, ...edits: ShapeEdit[]): ClusterConfig =>
  edits.reduce((before, edit) => edit({ directory, config: before }), config);

function memberWith(config: ClusterConfig, ...pending: ShapeEdit[]): MemberLayout {
  const order = orderOf(undefined, shapeOf(config), shapeOf(after(config, ...pending)));
  return { config, layout: { disks: [], shape: { ...order, view: 3, count: 1 } }, pastView: 5 };
}

function plan(point: ClusterConfig, ...members: MemberLayout[]): DiskPlan {
  const place = withHosts({ directory, config: members[0]!.config });
  return planDisks(place, members, portableVm(qemuVmOf(point)));
}

const applied = (config: ClusterConfig, { layout }: Pick<DiskPlan, 'layout'>): ClusterConfig =>
  withLayout({ directory, config }, layout);

/** As an imported domain has them: not among the added devices. */
function imported(config: ClusterConfig): ClusterConfig {
  const { added = [], ...domain } = qemuVmOf(config).domain!;
  return parseConfig(changed(config, 'vm.domain', { ...domain, devices: [...domain.devices, ...added] }));
}

const three = (config: ClusterConfig): ClusterConfig => after(config, add('b'), add('c'));
const first = namesOf(qemuVmOf(machines.uefi))[0]!;
const starts = {
  own: three(machines.uefi),
  'with a boot order': parseConfig(changed(three(machines.uefi), 'vm.hardware.bootOrder', [first, 'b'])),
  'without vm.hardware': parseConfig(
    changed(three(after(machines.kernel, add('a'))), 'vm.hardware', undefined),
  ),
  domain: imported(three(machines.domain)),
};

for (const [name, start] of Object.entries(starts)) {
  void t.test(
    `${name}: members agree on the point's disks, whichever changes they have missed`,
    async (t) => {
      const states = [start];
      for (const edit of [removeDisk('b'), add('d'), removeDisk('c')])
        states.push(after(states.at(-1)!, edit));
      const now = states.at(-1)!;
      for (const point of states.slice(0, -1)) {
        const made = plan(point, memberWith(now));
        const reverted = applied(now, made);
        t.same(qemuVmOf(reverted).disks, qemuVmOf(point).disks);
        t.same(qemuVmOf(reverted).hardware?.bootOrder, qemuVmOf(point).hardware?.bootOrder ?? []);
        t.same(
          qemuVmOf(reverted).removedDisks?.filter((one) => made.removed.includes(one)) ?? [],
          made.removed,
        );
        t.equal(shapeOf(reverted).id, made.layout.shape!.current.id);
        t.equal(applied(reverted, made), reverted, 'it is idempotent');
        for (const away of states) t.same(termsOf(applied(away, made)), termsOf(reverted));
        const undone = applied(reverted, plan(now, memberWith(reverted)));
        t.same(qemuVmOf(undone).disks, qemuVmOf(now).disks);
      }
    },
  );
}

void t.test("a domain's disk returns to its place, unless another device has it", async (t) => {
  const placeIn = (config: ClusterConfig, disk: string): unknown => {
    const { devices, added = [] } = qemuVmOf(config).domain!;
    return [...devices, ...added].flatMap(({ drive, bus, addr }) => (drive === disk ? [bus, addr] : []));
  };
  const [point, without] = [starts.domain, after(starts.domain, removeDisk('c'))];
  t.same(placeIn(applied(without, plan(point, memberWith(without))), 'c'), placeIn(point, 'c'));
  const taken = after(without, add('d'));
  t.same(placeIn(taken, 'd'), placeIn(point, 'c'));
  const both = applied(taken, plan(after(point, add('d')), memberWith(taken)));
  t.notSame(placeIn(both, 'c'), placeIn(both, 'd'));
});

void t.test('a disk has the largest size that the point or a member knows', async (t) => {
  const [small, large] = [starts.own, after(starts.own, growDisk('b', 9))];
  const sizeIn = ({ disks }: DiskPlan): number => disks.find(({ name }) => name === 'b')!.sizeMiB;
  t.equal(sizeIn(plan(large, memberWith(small))), 9);
  t.equal(sizeIn(plan(small, memberWith(small), memberWith(large))), 9);
  const removed = {
    ...memberWith(after(large, removeDisk('b'))),
    layout: { disks: [{ name: 'b', sizeMiB: 9 }] },
  };
  t.equal(sizeIn(plan(small, removed)), 9);
  t.equal(plan(large, memberWith(small)).layout.shape, undefined, 'growth is no new shape');
});

void t.test('pending changes of disks are cancelled, and the others stay', async (t) => {
  const memory = setResources({ memoryMiB: 512, cpus: null });
  for (const now of Object.values(starts)) {
    const onlyDisks = plan(now, memberWith(now, add('d'), removeDisk('b')));
    t.same(onlyDisks.cancelled, ['remove disk b', 'add disk d (4 MiB)']);
    t.equal(onlyDisks.layout.shape!.next, null);
    const made = plan(after(now, removeDisk('c')), memberWith(now, add('d'), memory));
    t.match(describeChanges(qemuVmOf(applied(now, made)), made.layout.shape!.next!).join(), /^memory [^,]*$/);
    t.equal(plan(now, memberWith(now, memory)).layout.shape, undefined);
  }
});

void t.test(
  "a promotion's order is later than any member's, and earlier than the next primary's",
  async (t) => {
    const [behind, ahead] = [memberWith(starts.own), memberWith(after(starts.own, add('d')))];
    const members = [behind, { ...ahead, layout: plan(ahead.config, behind).layout }];
    const layout = layoutOf(behind, members);
    t.ok(members.every((one) => isLaterOrder(layout.shape, one.layout.shape)));
    t.ok(isLaterOrder({ ...layout.shape!, view: 6, count: 1 }, layout.shape));
    t.same(termsOf(applied(ahead.config, { layout })), termsOf(behind.config));
  },
);
