/** The copies of a VM's own repository: how they converge by a command, and by the daemons' workers. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { dirname, join } from 'node:path';
import t, { type Test } from 'tap';

import { dialSnapshotLink, isSnapshotLink } from '../../src/adapters/control/snapshot-link.js';
import { snapshotsIn } from '../../src/api/archive/snapshot-paths.js';
import { type ExchangePorts, SnapshotExchange } from '../../src/daemon/archive/snapshot-exchange.js';
import type { DiskHistory } from '../../src/guest/disk-changes.js';
import { mebibyte } from '../../src/lib/disks.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { SideJob } from '../../src/lib/side-job.js';
import { waitUntil } from '../../src/lib/time.js';
import { Catalog } from '../../src/operations/archive/catalog.js';
import { removeAt, verifyAt } from '../../src/operations/archive/point-commands.js';
import { copyPoint } from '../../src/operations/archive/point-copy.js';
import { isRepository } from '../../src/operations/archive/repository-directory.js';
import {
  readStores,
  type Store,
  storeAt,
  type Stores,
  syncStores,
} from '../../src/operations/archive/snapshot-sync.js';
import { Work } from '../../src/operations/archive/work.js';
import { temporaryDirectory } from '../support/directory.js';
import { shows } from '../support/points.js';
import { refusal } from '../support/refusal.js';
import { hour, ModelVm, order, quiet, start } from '../support/repository/model-vm.js';

t.setTimeout(300_000);

function member(t: Test, name: string, role: Store['role'] = 'server'): Store {
  const directory = join(temporaryDirectory(t), name);
  mkdirSync(directory, { mode: 0o700 });
  writeFileSync(join(directory, 'falcon.json'), '');
  return storeAt(name, role, snapshotsIn(directory), null);
}

const pathOf = ({ place }: Store): string => place.target.directory;
const pointsOf = (store: Store): Catalog['listed'] =>
  isRepository(pathOf(store)) ? new Catalog(pathOf(store)).listed : [];
const labelsOf = (store: Store): string =>
  pointsOf(store)
    .map(({ label }) => label)
    .sort()
    .join();
const sync = async (...stores: Store[]): Promise<Stores> => syncStores(await readStores(stores), quiet);
const remove = (store: Store, name: string): Promise<unknown> =>
  removeAt(store.place, { which: { names: [name], force: true }, dryRun: false }, quiet);

/** Returns the disk. */
async function snapshot(store: Store, name: string, hours: number): Promise<Buffer> {
  const disk = Buffer.concat([randomBytes(4096), Buffer.from(name)], mebibyte);
  await new ModelVm(pathOf(store), [disk]).backUp(start + hours * hour, { name, full: true });
  return disk;
}

function holds(store: Store, choice: string | undefined, disk: Buffer): boolean {
  const raw = join(dirname(pathOf(store)), 'expected');
  writeFileSync(raw, disk);
  return shows(new Catalog(pathOf(store)).choose(choice).file, raw);
}

void t.test('servers that never meet agree by way of the witness, and a removal is final', async (t) => {
  const [h1, h2, h3] = [member(t, 'h1'), member(t, 'h2'), member(t, 'h3', 'witness')];
  await snapshot(h1, 'a', 0);
  await sync(h1, h2, h3);
  t.strictSame([h1, h2, h3].map(labelsOf), ['a', 'a', '']);

  await remove(h1, 'a');
  const again = await snapshot(h1, 'a', 1);
  await sync(h1, h3);
  const { failures } = await sync(h2, h3);
  t.equal(labelsOf(h2), '');
  t.match(failures.get(h2)?.detail, /no reachable server has an intact copy of a$/);

  t.equal((await sync(h1, h2)).failures.size, 0);
  t.strictSame([h1, h2].map(labelsOf), ['a', 'a']);
  t.ok(holds(h2, 'a', again));
});

void t.test('a name that two servers have used goes to the later point, and both are kept', async (t) => {
  const [h1, h2] = [member(t, 'h1'), member(t, 'h2')];
  const [earlier, later] = [await snapshot(h1, 'a', 0), await snapshot(h2, 'a', 1)];
  await sync(h1, h2);
  const renamed = 'a-20260302T010000.000Z';
  for (const store of [h1, h2]) t.ok(holds(store, 'a', later) && holds(store, renamed, earlier), store.name);
  await remove(h2, 'a');
  await sync(h1, h2);
  t.strictSame([h1, h2].map(labelsOf), [renamed, renamed], 'the name does not return to the earlier one');
});

void t.test('a damaged copy is replaced, also if it is removed by hand', async (t) => {
  const [h1, h2] = [member(t, 'h1'), member(t, 'h2')];
  const disk = await snapshot(h1, 'a', 0);
  await sync(h1, h2);
  for (const isRemoved of [false, true]) {
    const { file } = pointsOf(h1)[0]!;
    writeFileSync(file, readFileSync(file).reverse());
    t.match((await verifyAt(h1.place, {}, quiet))[0]!.problem, /wrong checksum/);
    if (isRemoved) await remove(h1, 'a');
    await sync(h1, h2);
    t.strictSame([h1, h2].map(labelsOf), ['a', 'a']);
    t.ok(holds(h1, 'a', disk));
  }
});

void t.test('a copy builds on an earlier or a later point, by their generations', async (t) => {
  const [h1, h2] = [member(t, 'h1'), member(t, 'h2')];
  const vm = new ModelVm(pathOf(h1), [randomBytes(3 * mebibyte)]);
  await vm.backUp(start);
  vm.disks[0]!.fill(0, 0, mebibyte).fill(1, mebibyte + 4096, mebibyte + 8192);
  await vm.backUp(start + hour);
  const histories: DiskHistory[] = [
    { sizes: [3], lineage: [[7, 1, 1]], since: 0, runs: [] },
    { sizes: [3], lineage: [[7, 1, 2]], since: 0, runs: [[0, 2, 2]] },
  ];
  const [context, interrupt] = [{ work: new Work(() => undefined), warn: quiet.say }, new Interrupt()];
  t.teardown(() => interrupt.dispose());
  for (const state of [0, 1, 0]) {
    const point = await h1.open(vm.points[state]!.name, context, interrupt);
    point.history = () => Promise.resolve(histories[state]!);
    await copyPoint(point, h2.place, context, interrupt).finally(() => point.close());
    t.ok(holds(h2, undefined, vm.states[state]![0]!), `state ${state}`);
  }
  t.strictSame(
    pointsOf(h2).map(({ parents }) => parents.length),
    [0, 1, 1],
  );
});

void t.test('daemons bring a new server up to date over their own port', async (t) => {
  const [h1, h2] = [member(t, 'h1'), member(t, 'h2')];
  const disk = await snapshot(h1, 'a', 0);
  const keys = { cluster: order.cluster, secrets: [randomBytes(32)] };
  const peers: ReturnType<ExchangePorts['peers']>[number][] = [];
  const warnings: string[] = [];
  for (const store of [h1, h2]) {
    const exchange = new SnapshotExchange({
      ...{ directory: dirname(pathOf(store)), cluster: keys.cluster, isServer: true },
      warn: (text) => void warnings.push(text),
      secrets: () => keys.secrets,
      peers: () => peers.filter(({ name }) => name !== store.name),
    });
    const server = createServer((socket) =>
      socket.once('data', (head: Buffer) => {
        if (isSnapshotLink(head)) exchange.serve(socket.pause(), head);
        socket.destroy();
      }),
    ).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    peers.push({ name: store.name, incarnation: 0, paths: [{ from: null, to: '127.0.0.1', port }] });
    const job = new SideJob(store.name, (text) => void warnings.push(text)).start((own) =>
      exchange.start(own),
    );
    t.teardown(() => {
      job.stop();
      server.close();
    });
  }
  const otherKeys = { ...keys, secrets: [randomBytes(32)] };
  t.match(await refusal(dialSnapshotLink(peers[0]!.paths, otherKeys)), /^HOST_UNREACHABLE /);
  t.ok(await waitUntil(() => labelsOf(h2) === 'a', { timeoutMs: 120_000, everyMs: 200 }), warnings.join());
  t.ok(holds(h2, 'a', disk));
});
