/** With two guests and a witness nobody can stand in for the backup, and long work on its disks still keeps the VM protected. */
import { randomBytes } from 'node:crypto';
import { appendFileSync, closeSync, mkdirSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { mebibyte } from '../../../src/lib/disks.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const cannot = whyNoNamespaces();
const dataMiB = 2048;
const syncMs = 300_000;
t.setTimeout(590_000);

function damage(image: string, bytes: number[]): void {
  const file = openSync(image, 'r+');
  for (const byte of bytes) writeSync(file, randomBytes(16), 0, 16, byte);
  closeSync(file);
}

t.test('the only backup is repaired under load', cannot === null ? {} : { skip: cannot }, async (t) => {
  const cluster = await LiveCluster.init(t, '--disk', `64M,${dataMiB}M`);
  cluster.configure(({ nodes }) => ({ nodes: nodes.map((node) => ({ ...node, vm: node.name !== 'h3' })) }));
  const { directory } = cluster;
  const { vm } = cluster.place.config;
  if (vm.kind !== 'qemu') return t.fail('there is no guest');
  const imageOf = (node: string) => join(directory, node, 'disks', 'disk1.raw');
  mkdirSync(join(directory, 'h1', 'disks'), { mode: 0o700 });
  const block = randomBytes(16 * mebibyte);
  for (let written = 0; written < dataMiB; written += 16) appendFileSync(imageOf('h1'), block);
  t.match(await cluster.up('--no-wait'), { status: 0 });
  t.ok(await cluster.becomes('h1', ({ protection }) => protection?.tolerated === 1, syncMs));
  const client = await cluster.client(1);
  t.teardown(() => client.stop());
  await client.say('write', syncMs);
  await expectServed(t, client);

  const whileProtected = async (...args: string[]) => {
    let done = false;
    const command = falcon(...args).finally(() => (done = true));
    // No two guests tell the same time, so each reply needs a checkpoint.
    const askTime = async () => {
      while (!done) await cluster.load('guest-time.js', [vm.address, String(vm.port)], syncMs);
    };
    const asked = askTime();
    const tolerated = new Set<number | undefined>();
    await cluster.becomes(
      'h1',
      ({ protection }) => tolerated.add(protection?.tolerated).size > 0 && done,
      syncMs,
    );
    t.same([...tolerated], [1], `protected throughout ${args[0]}`);
    await asked;
    return command;
  };

  const { disks } = await cluster.replica('h2');
  // The first slice ends 192 MiB into the second disk.
  damage(imageOf('h2'), [0, 192 * mebibyte - 16, 192 * mebibyte, dataMiB * mebibyte - 16]);
  t.match(await whileProtected('sync', directory, '--node', 'h2', '--whole'), { status: 0 });
  t.not((await cluster.replica('h2')).disks?.equalAt, disks?.equalAt, 'the backup knows of the repair');
  const verified = await whileProtected('verify', directory, '--disks', '--json');
  t.match(JSON.parse(verified.out), { results: [{ pages: 0 }] }, 'all damage is repaired');
  await expectNothingLost(t, client);
});
