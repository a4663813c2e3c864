/** One host's part of `falcon disk move`, and the command's refusals. long/disks/move runs it on a serving VM. */
import {
  closeSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';

import { dataBytes } from '../../src/adapters/data-bytes.js';
import { DiskNoteFile, readNote } from '../../src/adapters/disks/disk-files.js';
import { parseConfig } from '../../src/api/config/config.js';
import {
  type ClusterPlace,
  diskPlaces,
  loadConfig,
  nodePaths,
  writeConfig,
} from '../../src/api/directory/cluster.js';
import { DiskMove } from '../../src/hosts/disk-move.js';
import { moveDisks } from '../../src/operations/lifecycle/move-disks.js';
import { temporaryDirectory } from '../support/directory.js';

/** h1 has run with data on both of its disks. */
function usedCluster(directory: string, servers = 2): ClusterPlace {
  const config = parseConfig({
    ...{ version: 1, cluster: 'shop-0a1b2c3d', fabric: 'tcp' },
    nodes: [1, 2, 3]
      .slice(0, 2 * servers - 1)
      .map((n) => ({ name: `h${n}`, address: `127.0.0.${n}`, vm: n < 3 })),
    vm: { kind: 'qemu', disks: ['disk0', 'disk1'].map((name) => ({ name, sizeMiB: 1 })) },
  });
  const place = { directory, config };
  writeConfig(directory, config);
  for (const { path } of diskPlaces(place, config.nodes[0]!)) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, 'data');
  }
  startOf(directory);
  return place;
}

function startOf(directory: string): DiskNoteFile {
  const config = loadConfig(directory);
  return new DiskNoteFile(
    nodePaths(directory, 'h1').directory,
    diskPlaces({ directory, config }, config.nodes[0]!),
  );
}

void t.test('the replica starts with empty disks, and the former images stay', async (t) => {
  for (const kind of ['storage', 'path']) {
    const [place, ssd] = [usedCluster(temporaryDirectory(t)), temporaryDirectory(t)];
    const former = diskPlaces(place, place.config.nodes[0]!).map(({ path }) => path);
    const to = kind === 'storage' ? { storage: ssd, disks: [] } : { disks: [former[0]!, join(ssd, 'b.raw')] };
    const { directory, events } = nodePaths(place.directory, 'h1');
    t.equal(readNote(directory)?.content, 'whole');
    new DiskMove(place, 'h1', to).switchOver();
    t.equal(readNote(directory)?.content, 'empty', 'whatever a fingerprint would find');
    t.match(readFileSync(events, 'utf8'), /revoke-disks.*falcon disk move/);
    t.match(loadConfig(place.directory).nodes, [to, { storage: undefined }]);
    t.equal(startOf(place.directory).note.content, 'empty');
    for (const path of former) t.match(readFileSync(path, 'latin1'), /^data/);
  }
});

void t.test('a place that is missing or holds data is refused, and nothing changes', async (t) => {
  const [place, ssd] = [usedCluster(temporaryDirectory(t)), temporaryDirectory(t)];
  const [first] = diskPlaces(place, place.config.nodes[0]!);
  mkdirSync(join(ssd, 'shop-0a1b2c3d-h1'));
  writeFileSync(join(ssd, 'shop-0a1b2c3d-h1/disk1.raw'), 'earlier');
  for (const [to, refusal] of [
    [{ storage: join(ssd, 'absent'), disks: [] }, { code: 'USAGE' }],
    [
      { storage: ssd, disks: [] },
      { code: 'CHANGE_REFUSED', message: /disk1.raw exists/ },
    ],
    [{ disks: [first!.path, first!.path] }, { code: 'CHANGE_REFUSED', message: /disk0.raw exists/ }],
    [{ disks: [first!.path, '/dev/absent/lv'] }, { code: 'CHANGE_REFUSED', message: /attach the device/ }],
  ] as const) {
    await t.rejects(new DiskMove(place, 'h1', to).rehearse(null), refusal);
    t.throws(() => new DiskMove(place, 'h1', to).switchOver(), refusal);
  }
  t.same(loadConfig(place.directory), place.config);
  t.equal(startOf(place.directory).note.content, 'whole');
});

void t.test('a move needs another server, and a running VM', async (t) => {
  const quiet = { out: () => undefined, say: () => undefined };
  const move = ({ directory }: ClusterPlace, ...nodes: string[]): Promise<void> =>
    moveDisks(directory, { destination: { storage: '/srv', nodes }, check: false }, quiet);
  await t.rejects(move(usedCluster(temporaryDirectory(t), 1)), {
    code: 'CHANGE_REFUSED',
    message: /member add/,
  });
  const place = usedCluster(temporaryDirectory(t));
  await t.rejects(move(place, 'h3'), { code: 'USAGE', message: /witness/ });
  await t.rejects(move(place), { code: 'DAEMON_UNREACHABLE' });
});

void t.test('an image needs room for its data, not for its blocks or its link', (t) => {
  const directory = temporaryDirectory(t);
  const [image, link] = [join(directory, 'image'), join(directory, 'link')];
  const file = openSync(image, 'w');
  for (const at of [0, 8 << 20]) writeSync(file, Buffer.alloc(1 << 20, 1), 0, 1 << 20, at);
  ftruncateSync(file, 64 << 20);
  closeSync(file);
  symlinkSync(image, link);
  t.same([image, link, join(directory, 'absent'), '/dev/null'].map(dataBytes), [2 << 20, 2 << 20, 0, 0]);
  t.end();
});
