/** Changes of the VM's shape: the rules of the log, and what an edit makes of a configuration. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { requireNewDevices } from '../../src/adapters/new-devices.js';
import { loadConfig, writeConfig } from '../../src/api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { newDevicesOf } from '../../src/api/directory/next-shape.js';
import { describeChanges, qemuVmOf, shapeOf, withShape } from '../../src/api/directory/vm-shape.js';
import { termsOf } from '../../src/daemon/setup/terms.js';
import { covers, emptyRecord, mergeRecords } from '../../src/guest/record.js';
import {
  followsOrder,
  judgeOffer,
  orderBeforeBoot,
  orderOf,
  pendingShape,
  type Shape,
  type ShapeOrder,
} from '../../src/guest/shape.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { slotsOf } from '../../src/lib/hardware.js';
import { reshapeVm } from '../../src/operations/hardware/reshape.js';
import {
  addDisk,
  addNic,
  type NewDisk,
  type NewNic,
  removeNic,
  setResources,
  type ShapeEdit,
} from '../../src/operations/hardware/shape-edits.js';
import { pinSlots } from '../../src/operations/hardware/shape-sync.js';
import { isRecordEntry } from '../../src/state/record-schema.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

const [small, large, huge] = ['small', 'large', 'huge'].map((id) => ({ id, spec: '' })) as [
  Shape,
  Shape,
  Shape,
];
const pending: ShapeOrder = { view: 2, count: 1, ...orderOf(undefined, small, large) };
const applied: ShapeOrder = { view: 3, count: 1, ...orderBeforeBoot(pending, small)! };

t.test('a pending change takes the place of the next boot', (t) => {
  t.equal(orderBeforeBoot(undefined, small), null);
  t.match(applied, { current: large, next: null, earlier: ['small'] });
  t.equal(orderBeforeBoot(applied, large), null, 'then the VM boots');
  t.equal(orderOf(pending, small, small).next, null, 'a change back cancels it');
  t.equal(pendingShape(pending, 'huge'), null, 'an edit while down voids it');
  t.match(orderBeforeBoot(pending, huge), { current: huge, next: null }, 'and is recorded');
  t.end();
});

t.test('the latest order wins, in whatever order records merge', (t) => {
  const [before, after] = [pending, applied].map((shape) => ({ ...emptyRecord, shape }));
  t.same([mergeRecords(before!, after!).shape, mergeRecords(after!, before!).shape], [applied, applied]);
  t.equal(mergeRecords(after!, { ...emptyRecord, disks: [{ name: 'a', sizeMiB: 1 }] }).shape, applied);
  t.same(
    [covers(before!, after!), covers(after!, before!), covers(emptyRecord, before!)],
    [false, true, false],
  );
  t.same([after, { ...after, shape: { view: 1 } }].map(isRecordEntry), [true, false]);
  t.end();
});

t.test('who restarts', (t) => {
  t.notOk(followsOrder(undefined, pending, 'small'), 'nobody for a pending change');
  t.ok(followsOrder(pending, applied, 'small'));
  t.ok(followsOrder(undefined, applied, 'small'), 'also one that missed the pending change');
  t.notOk(followsOrder(pending, applied, 'large'), 'not one that has the shape');
  t.notOk(followsOrder(pending, applied, 'huge'), 'not one that was edited since');
  t.notOk(followsOrder(applied, applied, 'small'), 'not one that was edited back');
  t.end();
});

t.test("a refused member's offer", (t) => {
  const offer = { order: applied, view: 3 };
  const own = { known: pending, ownId: 'small', view: 2, hasGuest: true };
  t.equal(judgeOffer(offer, own), 'adopt', 'a guest from before the change is given up');
  t.equal(judgeOffer(offer, { ...own, view: 4 }), 'supersede', 'a VM that has continued is not');
  t.equal(judgeOffer(offer, { ...own, view: 4, hasGuest: false }), 'adopt');
  t.equal(judgeOffer(offer, { ...own, known: applied }), 'ignore');
  t.equal(judgeOffer({ order: pending, view: 9 }, { ...own, known: applied, ownId: 'large' }), 'ignore');
  t.end();
});

function configOf(node: (name: string) => object = () => ({}), vm: object = {}): ClusterConfig {
  return parseConfig({
    version: 1,
    cluster: 'shop-0a1b2c3d',
    fabric: 'tcp',
    nodes: [1, 2, 3].map((n) => ({ name: `h${n}`, address: `127.0.0.${n}`, ...node(`h${n}`) })),
    vm: { kind: 'qemu', memoryMiB: 32, disks: [{ name: 'disk0', sizeMiB: 8 }], ...vm },
  });
}

const disk = (more: Partial<NewDisk> = {}): ShapeEdit =>
  addDisk({ sizeMiB: 4, name: null, bus: null, paths: new Map(), ...more });
const nic = (last: number, more: Partial<NewNic> = {}): ShapeEdit =>
  addNic({
    mac: `52:54:00:00:00:0${last}`,
    model: 'virtio-net',
    bridge: `br${last}`,
    tap: null,
    address: null,
    ...more,
  });
const after = (config: ClusterConfig, ...edits: ShapeEdit[]): ClusterConfig =>
  edits.reduce((before, edit) => edit({ directory: '/c', config: before }), config);
const slotOf = (config: ClusterConfig, device: string): number | undefined =>
  slotsOf(qemuVmOf(config).hardware!).get(device);
const bridged = configOf(() => ({ bridges: ['br0'] }));

t.test('no device moves', (t) => {
  const grown = after(bridged, disk(), nic(1), nic(2, { model: 'e1000e' }));
  t.same(
    ['disk0', 'serial', 'nic0'].map((device) => slotOf(grown, device)),
    [2, 3, 4],
    'as QEMU placed them',
  );
  const shrunk = after(grown, removeNic('52:54:00:00:00:01'));
  t.same([slotOf(shrunk, 'nic1'), slotOf(shrunk, 'disk1')], [slotOf(grown, 'nic2'), slotOf(grown, 'disk1')]);
  t.same(qemuVmOf(shrunk).hardware?.nicModels, ['virtio-net', 'e1000e']);
  t.same(shrunk.nodes[0]?.bridges, ['br0', 'br2']);
  t.equal(qemuVmOf(after(bridged, setResources({ memoryMiB: 64, cpus: null }))).hardware, undefined);
  t.end();
});

t.test('a member gets the same configuration from the shape alone, and others refuse it until then', (t) => {
  const edits = [
    setResources({ memoryMiB: 64, cpus: null }),
    setResources({ memoryMiB: null, cpus: 2 }),
    disk({ paths: new Map([['h2', '/dev/vg/b']]) }),
    nic(1),
    nic(2),
    removeNic('52:54:00:00:00:01'),
  ];
  for (const count of edits.keys()) {
    const [before, wanted] = [count, count + 1].map((end) => after(bridged, ...edits.slice(0, end))) as [
      ClusterConfig,
      ClusterConfig,
    ];
    t.notSame(termsOf(before), termsOf(wanted));
    t.not(shapeOf(before).id, shapeOf(wanted).id);
    for (const config of [before, bridged])
      t.same(withShape({ directory: '/c', config }, shapeOf(wanted)), wanted);
  }
  const last = after(bridged, ...edits);
  t.same(
    last.nodes.map(({ disks }) => disks),
    [[], ['/c/h2/disks/disk0.raw', '/dev/vg/b'], []],
  );
  t.same(describeChanges(qemuVmOf(bridged), shapeOf(last)), [
    'memory 32 MiB -> 64 MiB',
    'vCPUs 1 -> 2',
    'add disk disk1 (4 MiB)',
    'add NIC 52:54:00:00:00:02',
  ]);
  const resized = configOf(() => ({ bridges: ['lan'] }), { disks: [{ name: 'disk0', sizeMiB: 99 }] });
  t.equal(shapeOf(resized).id, shapeOf(bridged).id);
  t.match(
    withShape({ directory: '/c', config: resized }, shapeOf(last)),
    { vm: { disks: [{ sizeMiB: 99 }] }, nodes: [{ bridges: ['lan', 'br2'] }] },
    'a later resize or bridge stays',
  );
  t.end();
});

t.test('bad edits are refused', (t) => {
  const cases: readonly (readonly [edit: ShapeEdit, code: string])[] = [
    [setResources({ memoryMiB: 1, cpus: null }), 'CONFIG_INVALID'],
    [setResources({ memoryMiB: null, cpus: NaN }), 'CONFIG_INVALID'],
    [disk({ name: 'disk0' }), 'CHANGE_REFUSED'],
    [disk({ name: '../x' }), 'CONFIG_INVALID'],
    [disk({ paths: new Map([['h9', '/a']]) }), 'USAGE'],
    [disk({ paths: new Map([['h1', '/c/h2/disks/disk0.raw']]) }), 'CHANGE_REFUSED'],
    [nic(1, { bridge: null }), 'USAGE'],
    [nic(1, { mac: bridged.vm.mac }), 'CONFIG_INVALID'],
    [removeNic(bridged.vm.mac), 'CHANGE_REFUSED'],
    [removeNic('52:54:00:00:00:09'), 'USAGE'],
  ];
  t.same(
    cases.map(([edit]) => codeOf(() => after(bridged, edit))),
    cases.map(([, code]) => code),
  );
  t.end();
});

t.test('a host refuses what it cannot provide, and any data in the place of a new disk', (t) => {
  const base = temporaryDirectory(t);
  const place = { directory: base, config: configOf() };
  const check = (edit: ShapeEdit): string =>
    codeOf(() => requireNewDevices('h1', newDevicesOf(place, 'h1', edit(place))));
  const at = (name: string): ShapeEdit => disk({ paths: new Map([['h1', join(base, name)]]) });
  writeFileSync(join(base, 'used'), 'data');
  writeFileSync(join(base, 'empty'), '');
  t.same([disk(), at('new'), at('empty')].map(check), ['OK', 'OK', 'OK']);
  const refused = [at('used'), at('no/folder'), at('.'), nic(1, { bridge: null })];
  t.same(
    refused.map(check),
    refused.map(() => 'CHANGE_REFUSED'),
  );
  t.end();
});

/** In the place of QEMU: it refuses a machine with three vCPUs. */
function qemuIn(directory: string): string {
  const path = join(directory, 'qemu');
  const refusal = 'case "$*" in *"-smp 3"*) echo "too many vCPUs" >&2; exit 1;; esac';
  writeFileSync(path, `#!/bin/sh\n${refusal}\necho '{"QMP": {}}'\n`, { mode: 0o755 });
  return path;
}

t.test('a change of a stopped VM is rehearsed before it is stored', async (t) => {
  const directory = temporaryDirectory(t);
  const config = configOf(undefined, { qemu: qemuIn(directory) });
  writeConfig(directory, parseConfig({ ...config, guard: { notify: ['/nowhere/page'] } }));
  const stored = loadConfig(directory);
  const printed: string[] = [];
  const output = { out: (line: string) => void printed.push(line), say: () => undefined };
  writeFileSync(join(directory, 'used'), 'data');
  const huge = setResources({ memoryMiB: 1024 * 1024, cpus: null });
  const unchecked = { unchecked: true };
  for (const [edit, message, options] of [
    [setResources({ memoryMiB: null, cpus: 3 }), /machine on h1, h2, h3: .*too many vCPUs/, unchecked],
    [disk({ paths: new Map([['h2', join(directory, 'used')]]) }), /on h2: .*not an empty file/, unchecked],
    [nic(1, { bridge: null }), /there is no tap/, unchecked],
    [huge, /memory on h1, h2, h3/, {}],
  ] as const)
    await t.rejects(reshapeVm(directory, edit, output, options), { code: 'CHANGE_REFUSED', message });
  await reshapeVm(directory, huge, output, { ...unchecked, check: true });
  t.strictSame(printed, ['it would change at the next boot: memory 32 MiB -> 1048576 MiB']);
  t.strictSame(loadConfig(directory), stored);
  await reshapeVm(directory, disk(), output);
  t.equal(
    qemuVmOf(loadConfig(directory)).disks.length,
    2,
    'the missing alert program is no fault of the change',
  );
});

t.test('while the cluster is down, a change adds to the one that its members have stored', async (t) => {
  const directory = temporaryDirectory(t);
  const config = configOf(undefined, { qemu: qemuIn(directory) });
  writeConfig(directory, config);
  mkdirSync(join(directory, 'h2'));
  const next = shapeOf(after(config, setResources({ memoryMiB: null, cpus: 2 })));
  const shape = { view: 1, count: 1, ...orderOf(undefined, shapeOf(config), next) };
  writeFileSync(join(directory, 'h2/cluster-record.json'), JSON.stringify({ ...emptyRecord, shape }));
  await reshapeVm(directory, disk(), { out: () => undefined, say: () => undefined });
  t.match(loadConfig(directory).vm, { cpus: 2, disks: { length: 2 } });
});

t.test('a disk that is added by hand moves no NIC of a VM without vm.hardware', async (t) => {
  const directory = temporaryDirectory(t);
  writeConfig(directory, configOf(undefined, { disks: ['a', 'b'].map((name) => ({ name, sizeMiB: 1 })) }));
  t.notOk(await pinSlots(openCluster(directory)), 'it has never run');
  const ranWith = (...names: string[]): void => {
    const note = { servedView: 1, server: 0, chosen: false, content: 'whole', levelAt: 0, count: 0, names };
    mkdirSync(join(directory, 'h1'), { recursive: true });
    writeFileSync(join(directory, 'h1/remembered.json'), '{}');
    writeFileSync(join(directory, 'h1/disks.json'), JSON.stringify(note));
  };
  ranWith('a', 'b');
  t.notOk(await pinSlots(openCluster(directory)), 'nothing was added');
  ranWith('a');
  t.ok(await pinSlots(openCluster(directory)));
  t.equal(slotOf(loadConfig(directory), 'nic0'), 4);
});
