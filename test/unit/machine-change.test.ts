/** Changes of a running machine: the rules for media, what can be hot-plugged, and how a command waits for the members. */
import { createHash } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import t from 'tap';

import { storeMedia } from '../../src/adapters/qemu/media.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { whyNotHotPluggable } from '../../src/api/directory/hot-plug.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { describeMachine, machineDigest, type MachineState } from '../../src/guest/machine.js';
import { laterMedia, mediaAtStart, type MediaOrder } from '../../src/guest/media.js';
import { emptyRecord } from '../../src/guest/record.js';
import { hotPlugOrder, judgeOffer, orderOf } from '../../src/guest/shape.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { bounds } from '../../src/lib/bounds.js';
import { formats } from '../../src/lib/formats.js';
import { untilApplied } from '../../src/operations/hardware/running-machine.js';
import { addDisk, addNic, setResources, type ShapeEdit } from '../../src/operations/hardware/shape-edits.js';
import { isRecordEntry } from '../../src/state/record-schema.js';
import { temporaryDirectory } from '../support/directory.js';

const [a, b] = ['a'.repeat(64), 'b'.repeat(64)];
const quiet = { out: () => undefined, say: () => undefined };
const order: MediaOrder = {
  ...{ view: 2, count: 1, edits: 0, rescue: null, nextRescue: null },
  drives: [{ name: 'cd', image: a, label: 'a.iso' }],
};

void t.test('an edit of the configuration supersedes the stored images, and a later order the edit', (t) => {
  t.equal(mediaAtStart(order, [{ name: 'cd', image: a }]), order);
  const edited = mediaAtStart(order, [{ name: 'cd', image: b }]);
  t.same(edited.drives, [{ name: 'cd', image: b, label: null }]);
  t.same([laterMedia(order, edited), laterMedia(edited, order)], [edited, edited]);
  t.match(laterMedia(edited, { ...order, count: 2 }), { count: 2 });
  t.ok(isRecordEntry({ ...emptyRecord, media: edited }));
  t.notOk(
    isRecordEntry({
      ...emptyRecord,
      media: { ...order, drives: [{ name: 'cd', image: '../secret', label: null }] },
    }),
  );
  t.end();
});

void t.test('machines are compared', (t) => {
  const state: MachineState = {
    disks: [{ name: 'disk0', sizeMiB: 8 }],
    drives: order.drives,
    rescue: null,
    unplugged: [],
  };
  const others = [
    { drives: [{ name: 'cd', image: b }] },
    { rescue: a },
    { unplugged: ['nic1'] },
    { disks: [] },
  ];
  for (const other of others) {
    t.not(machineDigest('pc', { ...state, ...other }), machineDigest('pc', state));
    t.not(describeMachine('pc', { ...state, ...other }, true), describeMachine('pc', state, true));
  }
  t.equal(describeMachine('pc', state, false), 'pc, disk0 8 MiB', 'as earlier releases expect it');
  const [long, longer] = [8, 9].map((sizeMiB) =>
    describeMachine('x'.repeat(190), { ...state, disks: [{ name: 'disk0', sizeMiB }] }, false),
  );
  t.equal(long?.length, 200, 'the description of many devices fits an offer');
  t.not(long, longer);
  t.end();
});

void t.test('a hot-plug is joined, and remembered until the shape changes at a boot', (t) => {
  const shapeOf = (id: string): { id: string; spec: string } => ({ id, spec: '' });
  const [small, large] = [shapeOf('small'), shapeOf('large')];
  const plug = { view: 2, count: 1, ...hotPlugOrder(undefined, small, { current: large, next: null }) };
  const own = { known: undefined, ownId: 'small', view: 9, hasGuest: true };
  t.equal(judgeOffer({ order: plug, view: 2 }, own), 'join', 'no guest ends for it');
  t.ok(orderOf(plug, large, shapeOf('huge')).hotPlug);
  t.notOk(orderOf(plug, shapeOf('huge'), null).hotPlug);
  t.end();
});

function configOf(vm: object = {}): ClusterConfig {
  return parseConfig({
    ...{ version: 1, cluster: 'shop-0a1b2c3d', fabric: 'tcp' },
    nodes: [{ name: 'h1', address: '127.0.0.1' }],
    vm: { kind: 'qemu', memoryMiB: 32, disks: [{ name: 'disk0', sizeMiB: 8 }], moreAddresses: null, ...vm },
  });
}

void t.test('what can be hot-plugged', (t) => {
  const disk = (bus: string | null = null): ShapeEdit =>
    addDisk({ sizeMiB: 4, name: null, bus, paths: new Map() });
  const nic = addNic({ mac: null, model: 'virtio-net', bridge: null, tap: null, address: null });
  const why = (vm: object, ...edits: ShapeEdit[]): string | null => {
    const before = configOf(vm);
    const after = edits.reduce((config, edit) => edit({ directory: '/c', config }), before);
    return whyNotHotPluggable(qemuVmOf(before), qemuVmOf(after));
  };
  t.same([why({}, disk()), why({}, disk('virtio-scsi')), why({}, nic)], [null, null, null]);
  t.match(why({}, disk('sata')), '--bus virtio-blk');
  t.match(why({ disks: [] }, disk()), 'first disk');
  t.match(why({}, disk(), nic), 'one disk or NIC at a time');
  t.match(why({}, disk(), setResources({ memoryMiB: 64, cpus: null })), 'one disk or NIC at a time');
  for (const edit of [disk(), nic]) t.match(why({ hardware: { machine: 'q35' } }, edit), 'no free slot');
  t.equal(why({ hardware: { machine: 'q35', slots: { disk1: 102 } } }, disk()), null);
  t.end();
});

void t.test('an image that arrives cut short leaves nothing', async (t) => {
  const directory = temporaryDirectory(t);
  const [media, digest] = [join(directory, 'media'), createHash('sha256').update('whole').digest('hex')];
  await t.rejects(storeMedia(media, digest, Readable.from(['who'])), { code: 'MEDIA_INVALID' });
  t.same(readdirSync(media), []);
  await storeMedia(media, digest, Readable.from(['who', 'le']));
  t.same(readdirSync(media), [digest]);
});

void t.test('a command names the member that cannot apply a change', async (t) => {
  t.intercept(bounds, 'transferFailingMs', { value: -1 });
  const status = { node: 'h1', role: 'backup', formats, machine: { failure: 'its image is damaged' } };
  const host = (): object => ({ ask: () => Promise.resolve(status) });
  const cluster = { directory: '/c', config: configOf(), host } as unknown as OpenCluster;
  await t.rejects(
    untilApplied(cluster, 'the change', () => ['h1'], quiet),
    {
      code: 'CHANGE_INCOMPLETE',
      message: /h1: its image is damaged/,
    },
  );
});
