/**
 * A VM with a disk, with real guests: Redis acknowledges what is on its disk. The disk follows the VM to another host, and when all
 * hosts are lost at once, the VM boots from the disk of the member that clients heard last.
 */
import { closeSync, openSync, rmSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { VmConfig } from '../../../src/api/config/vm-config.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { assert } from '../../../src/lib/assert.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { sleep } from '../../../src/lib/time.js';
import { FaultyDisk, whyNoFaultyDisk } from '../../support/faulty-disk.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { fillUp, ownMemoryFileSystem } from '../../support/memory-file-system.js';
import { type Ran, run, whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
const fillMs = 60_000;
const keysRead = 25;
t.setTimeout(300_000);

function secondOnScsi(vm: VmConfig): object[] {
  return vm.kind === 'qemu'
    ? vm.disks.map((disk, index) => (index === 0 ? disk : { ...disk, bus: 'virtio-scsi' }))
    : [];
}

/** A guest outlives a fault of its disk, so only the primary's verdict shows that it has left or returned. */
async function untilCounted(cluster: LiveCluster, name: string, counted: boolean): Promise<boolean> {
  const holds = ({ protection }: ReplicaStatus): boolean => {
    const standing = protection?.members.find(({ node }) => node === name)?.standing;
    return (standing === 'in-sync' || standing === 'out-of-sync') === counted;
  };
  return cluster.becomes((await cluster.primary()).node, holds, fillMs);
}

t.test('a VM with a disk', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'disks', '--disk', '256M,32M');
  const small = join(cluster.directory, 'small');
  const release = ownMemoryFileSystem(t, small, '200m');
  const noFaults = whyNoFaultyDisk();
  const faulty =
    noFaults === null ? await FaultyDisk.make(t, join(cluster.directory, 'faulty'), 256 * mebibyte) : null;
  // One host has its disks where room can run out, one has a block device; the guest has one disk of each kind.
  cluster.configure(({ nodes: [first, second, third], vm }) => ({
    nodes: [
      { ...first, disks: [join(small, 'a'), join(small, 'b')] },
      second,
      { ...third, disks: faulty === null ? [] : [faulty.path, join(cluster.directory, 'b')] },
    ],
    vm: { ...vm, disks: secondOnScsi(vm) },
  }));
  t.match(await cluster.up(), { status: 0 });
  const begin = async (t: Test, seed: number): Promise<RemoteClient> => {
    const client = await cluster.client(seed);
    t.teardown(() => client.stop());
    return client;
  };

  const beginToWrite = async (t: Test, seed: number): Promise<RemoteClient> => {
    const client = await begin(t, seed);
    await client.say('write', answerMs);
    await expectServed(t, client);
    return client;
  };
  /** What both know to be equal is compared: each has to be a copy of this primary's. */
  const checkDisks = async (): Promise<Ran> => {
    const { node: leader } = await cluster.primary();
    for (const { name } of cluster.place.config.nodes)
      if (name !== leader) await falcon('sync', cluster.directory, '--node', name);
    return falcon('verify', cluster.directory, '--disks');
  };

  await t.test('its disk survives the primary', async (t) => {
    const client = await beginToWrite(t, 51);
    const old = await cluster.primary();
    cluster.signalHost(old, 'SIGKILL');
    await cluster.primary(old.view);
    await expectServed(t, client);
    t.match(await cluster.up('--node', old.node), { status: 0, out: /its guest is synced/ });
    await expectServed(t, client);
    await expectNothingLost(t, client);
  });

  await t.test('images are taken while a client writes', async (t) => {
    const client = await beginToWrite(t, 54);
    const image = join(cluster.directory, 'image');
    t.match(await falcon('backup', cluster.directory, '--to', image, '--format', 'raw'), { status: 0 });
    t.match(await falcon('backup', cluster.directory, '--to', image), { status: 8, err: /exists/ });
    // What a power cut leaves is mended by the journal alone: 1 says that something was.
    const checked = run('e2fsck', '-p', image);
    t.ok([0, 1].includes(checked.status ?? -1), checked.out + checked.err);
    t.equal(statSync(`${image}.1`).size, 32 * 2 ** 20, 'the second disk');
    await expectServed(t, client);
    await expectNothingLost(t, client);
  });

  await t.test('damage of an image is found and mended', async (t) => {
    const client = await beginToWrite(t, 55);
    const { nodes } = cluster.place.config;
    const imageOf = (node: string): string => {
      const [own] = nodes.find(({ name }) => name === node)?.disks ?? [];
      return own ?? join(cluster.directory, node, 'disks/disk0.raw');
    };
    const damage = (node: string, byte: number): void => {
      const file = openSync(imageOf(node), 'r+');
      writeSync(file, Buffer.alloc(512, 'x'), 0, 512, byte);
      closeSync(file);
    };
    const primary = (await cluster.primary()).node;
    const [backup = ''] = nodes.flatMap(({ name }) => (name === primary ? [] : [name]));
    t.match(await checkDisks(), { status: 0, out: /disks of h. are as h.'s\nthe disks of h. are as/ });
    damage(backup, 200 * mebibyte);
    damage(primary, 210 * mebibyte);
    const ran = await checkDisks();
    t.match(ran, { status: 0 }, ran.err);
    t.match(ran.out, `disk0 at byte ${200 * mebibyte}, disk0 at byte ${210 * mebibyte}`);
    t.match(ran.out, `${primary}'s own disk is damaged, so`);
    for (const node of [backup, primary]) t.match(ran.out, `the disks of ${node} are repaired from`);
    t.match(await checkDisks(), { status: 0, out: /are as h.'s\n.* are as/ });
    await expectServed(t, client);
    await expectNothingLost(t, client);
  });

  await t.test('a disk grows while a client writes', async (t) => {
    const client = await beginToWrite(t, 57);
    const resize = (...args: string[]): Promise<Ran> => falcon('disk', 'resize', cluster.directory, ...args);
    t.match(await resize('--size', '64M'), { status: 2, err: /--disk must be one of: disk0, disk1/ });
    t.match(await resize('--disk', 'disk1', '--size', '16M'), { status: 9, err: /cannot shrink/ });
    t.match(await resize('--disk', 'disk1', '--size', '64M'), { status: 0, out: /disk1 has 64M on/ });
    for (const { hardware } of await cluster.replicas()) t.same(hardware?.disks, [256, 64]);
    // The block device of one host has no more room.
    if (faulty !== null)
      t.match(await resize('--disk', 'disk0', '--size', '512M'), { status: 9, err: /has 268435456 bytes/ });
    const check = await checkDisks();
    t.match(check, { status: 0, out: /are as h.'s\n.* are as/ }, check.err);
    const old = await cluster.primary();
    cluster.signalHost(old, 'SIGKILL');
    await cluster.primary(old.view);
    t.match(await cluster.up('--node', old.node), { status: 0, out: /its guest is synced/ });
    await expectServed(t, client);
    await expectNothingLost(t, client);
  });

  await t.test("a host's disk fails", noFaults === null ? {} : { skip: noFaults }, async (t) => {
    assert(faulty !== null, 'there is one');
    const name = cluster.place.config.nodes[2]?.name ?? '';
    const client = await begin(t, 56);
    await client.say('write', answerMs);
    if ((await cluster.primary()).node === name)
      t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
    faulty.slowDown(64 * 1024);
    await expectServed(t, client);
    faulty.fail();
    t.ok(await untilCounted(cluster, name, false), 'the backup does not count');
    await expectServed(t, client);
    faulty.mend();
    t.ok(await untilCounted(cluster, name, true), 'it counts again');
    // The kernel has logged I/O errors of its disk, so the host may not lead until an operator clears them.
    t.match(await falcon('report', cluster.directory, '--node', name, '--severity', 'mended'), { status: 0 });
    t.match(await falcon('transfer-leader', cluster.directory, '--to', name), { status: 0 });
    await expectServed(t, client);
    const { view } = await cluster.replica(name);
    faulty.fail();
    t.not((await cluster.primary(view, fillMs)).node, name, 'another one goes on');
    await expectServed(t, client);
    faulty.mend();
    t.ok(await untilCounted(cluster, name, true), 'it is a copy again');
    t.match(await checkDisks(), { status: 0, out: /are as h.'s\n.* are as/ });
    await expectNothingLost(t, client);
  });

  await t.test("the primary's disk is full", async (t) => {
    const { name } = cluster.place.config.nodes[0]!;
    if ((await cluster.primary()).node !== name)
      t.match(await falcon('transfer-leader', cluster.directory, '--to', name), { status: 0 });
    const client = await beginToWrite(t, 53);
    const all = join(small, 'all');
    const { view } = await cluster.replica(name);
    fillUp(all);
    t.not((await cluster.primary(view, fillMs)).node, name, 'another one goes on');
    await expectServed(t, client);
    rmSync(all);
    t.ok(await untilCounted(cluster, name, true), 'it is a copy again');
    await expectServed(t, client);
    await expectNothingLost(t, client);
  });

  await t.test('all hosts are lost at once', async (t) => {
    const client = await beginToWrite(t, 52);
    const last = await cluster.primary();
    const all = await cluster.replicas();
    for (const each of all) cluster.signalHost(each, 'SIGKILL');
    await sleep(500);
    const { acked } = await client.say('tally', answerMs);
    const others = all.filter(({ node }) => node !== last.node);
    for (const { node } of others) t.match(await cluster.launch(node), { status: 0 });
    const waitsForIt = ({ bootWait }: ReplicaStatus): boolean =>
      bootWait?.bootAt === null && bootWait.members.some(({ name }) => name === last.node);
    const found = await Promise.race(others.map(({ node }) => cluster.becomes(node, waitsForIt, fillMs)));
    t.ok(found, `the VM waits for ${last.node}`);
    t.match(await cluster.launch(last.node), { status: 0 });
    t.equal((await cluster.primary(last.view, fillMs)).node, last.node, 'whose disk it boots from');
    // The guest is reachable while it boots, and Redis answers LOADING until it has read its data.
    t.ok(await cluster.becomes(last.node, ({ guest }) => guest.state === 'ready', fillMs));
    const reader = await begin(t, 52);
    // Every sixteenth number is none that was written.
    const keys = Array.from({ length: keysRead }, (_unused, i) => Math.floor((i * acked) / keysRead) | 1);
    for (const key of [...keys, (acked - 1) | 1]) await reader.say(`read:${key}`, answerMs);
    const tally = await reader.say('tally', answerMs);
    t.same(tally.trouble, []);
    t.match(tally, { wrong: 0, lost: 0, readBack: keysRead + 1, alive: true });
  });
  await cluster.down();
  release();
});
