/** Reverts and standbys with the real operations, on the small images of clusters that never start. */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { parseConfig } from '../../src/api/config/config.js';
import { diskPlaces, loadConfig, writeConfig } from '../../src/api/directory/cluster.js';
import { newSecret, writeSecret } from '../../src/api/directory/secret.js';
import { storedRecord } from '../../src/api/directory/stored-record.js';
import { qemuVmOf, shapeOf } from '../../src/api/directory/vm-shape.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { withLock } from '../../src/hosts/vm-lock.js';
import { mebibyte } from '../../src/lib/disks.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { listPoints } from '../../src/operations/archive/point-commands.js';
import { storePoint } from '../../src/operations/archive/snapshot.js';
import { type RevertParams, revertVm } from '../../src/operations/revert/revert.js';
import { updateStandby } from '../../src/operations/revert/standby.js';
import { temporaryDirectory } from '../support/directory.js';

t.setTimeout(300_000);

type Disks = Readonly<Record<string, Buffer>>;

const data = (sizeMiB: number): Buffer => Buffer.concat([randomBytes(8192)], sizeMiB * mebibyte);
const lines: string[] = [];
const output = { out: (line: string) => void lines.push(line), say: (line: string) => void lines.push(line) };

/** Gives h1 these disks, as if it had served from them. h2 has none yet, and h3 is a witness. */
async function serve(directory: string, cluster: string, disks: Disks): Promise<void> {
  mkdirSync(join(directory, 'h1/disks'), { recursive: true, mode: 0o700 });
  if (!existsSync(join(directory, 'secret'))) writeSecret(directory, newSecret());
  const sizes = Object.entries(disks).map(([name, { length }]) => ({ name, sizeMiB: length / mebibyte }));
  const config = parseConfig({
    ...{ version: 1, cluster, fabric: 'tcp' },
    vm: { kind: 'qemu', firmware: 'bios', ready: 'started', hardware: {}, disks: sizes },
    nodes: [1, 2, 3].map((n) => ({ name: `h${n}`, address: `127.0.0.${n}`, vm: n < 3 })),
  });
  writeConfig(directory, config);
  const places = diskPlaces({ directory, config }, config.nodes[0]!);
  for (const { name, path } of places) writeFileSync(path, disks[name]!);
  const notes = new DiskNoteFile(join(directory, 'h1'), places);
  await notes.write({ ...notes.note, content: 'whole', servedView: 1 });
}

function has(t: Test, directory: string, node: string, disks: Disks): void {
  t.same(
    qemuVmOf(loadConfig(directory)).disks.map(({ name }) => name),
    Object.keys(disks),
  );
  for (const [name, content] of Object.entries(disks))
    t.ok(readFileSync(join(directory, node, `disks/${name}.raw`)).equals(content), `${node}: ${name}`);
}

void t.test('a revert and a standby take the disks of each point, and keep the other images', async (t) => {
  const folder = temporaryDirectory(t);
  const [first, second] = [join(folder, 'first'), join(folder, 'second')];
  const repository = { target: { ssh: null, directory: join(folder, 'points') }, host: null };
  const revert = (point: string, more: Partial<RevertParams> = {}): Promise<number> =>
    withLock(first, { needs: 'majority' }, () =>
      revertVm(
        first,
        {
          ...{ point, repository: repository.target, cutAfterMs: null, ...more },
          confirm: (question) => lines.push(...question.lines),
          boot: () => Promise.resolve(0),
        },
        output,
      ),
    );
  const interrupt = new Interrupt();
  t.teardown(() => interrupt.dispose());
  const follow = (): Promise<void> =>
    updateStandby(second, { from: repository.target, confirm: () => undefined }, interrupt, output);

  const good = { a: data(1), b: data(1) };
  await serve(first, 'first-00000001', good);
  await storePoint(openCluster(first), repository, { name: 'good', retention: null }, output);
  const later = { a: data(2), c: data(1) };
  await serve(first, 'first-00000001', later);
  const removed = data(1);
  writeFileSync(join(first, 'h1/disks/b.raw'), removed);
  await serve(second, 'second-00000002', { a: data(1) });

  await revert('good', { check: true });
  t.equal((await listPoints(repository)).length, 1, '--check stores nothing');
  await revert('good');
  const reverted = { ...good, a: Buffer.concat([good.a], 2 * mebibyte) };
  has(t, first, 'h1', reverted);
  t.ok(readFileSync(join(first, 'h1/disks/c.raw')).equals(later.c));
  t.ok(readFileSync(join(first, 'h1/disks/b.raw.1')).equals(removed));
  for (const node of ['h1', 'h2', 'h3'])
    t.equal(storedRecord(join(first, node)).shape?.current.id, shapeOf(loadConfig(first)).id, node);
  await follow();
  for (const node of ['h1', 'h2']) has(t, second, node, reverted);

  const undo = /before-revert-\w+/.exec(lines.join('\n'))![0];
  mkdirSync(join(first, 'h2/disks'), { recursive: true });
  writeFileSync(join(first, 'h2/disks/c.raw'), removed);
  await revert(undo, { noUndo: true });
  t.ok(
    readFileSync(join(first, 'h2/disks/c.raw.1')).equals(removed),
    'also on a member that has never served',
  );
  has(t, first, 'h1', later);
  t.match(lines.join('\n'), /cannot be undone/);
  t.same(
    (await listPoints(repository)).map(({ label }) => label),
    ['good', undo, null, null],
  );
  // A host that has lost its directory has not been promoted.
  rmSync(join(second, 'h2'), { recursive: true });
  await updateStandby(second, null, interrupt, output);
  for (const node of ['h1', 'h2']) has(t, second, node, later);
  t.ok(readFileSync(join(second, 'h1/disks/b.raw')).equals(good.b));
});
