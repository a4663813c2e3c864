/**
 * A stopped cluster of each release opens. The archives in stored/ hold a VM (`c`) and a fleet (`m`), as that release
 * left them after `falcon down`, without their secrets and logs. The first release had neither disks nor fleets.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { pino } from 'pino';
import t from 'tap';

import { readNote } from '../../src/adapters/disks/disk-files.js';
import { diskPlaces, loadConfig, shmDirectory } from '../../src/api/directory/cluster.js';
import { readStorage, recoverLog } from '../../src/daemon/state/storage.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { isNodeFile, readState } from '../../src/state/node-files.js';
import { temporaryDirectory } from '../support/directory.js';

/** What `falcon status` of that release showed for every member of the VM. */
const releases = {
  '3e0541d': { view: 2, lastOp: 5 },
  '47f5b79': { view: 2, lastOp: 45 },
  '12e4283': { view: 3, lastOp: 34 },
  '9d7e5292': { view: 2, lastOp: 35 },
  bd1e95e8: { view: 2, lastOp: 35 },
  '50746f43': { view: 2, lastOp: 33 },
  '21290e8b': { view: 2, lastOp: 36 },
};

/** As its daemon does, but without a guest, a network or realtime priority, and with small buffers. */
function openMembers(directory: string) {
  const written = loadConfig(directory);
  const config = {
    ...written,
    fabric: 'shm' as const,
    poll: { ...written.poll, realtime: false },
    log: { ...written.log, memoryBytes: 4 << 20, ringBytes: 1 << 20 },
  };
  const inherited = { silent: {}, orphan: null } as Parameters<typeof recoverLog>[2];
  try {
    return config.nodes.map((node, self) => {
      const stored = readStorage({ directory, config, secret: new Uint8Array(32) }, node);
      const { replica, recovered, hardState } = recoverLog(stored, self, inherited, pino({ enabled: false }));
      replica.close();
      const own = stored.paths.directory;
      return { ...hardState, ...recovered, own, disks: diskPlaces({ directory, config }, node) };
    });
  } finally {
    rmSync(shmDirectory(config.cluster), { recursive: true, force: true });
  }
}

for (const [release, expected] of Object.entries(releases)) {
  void t.test(`the clusters of ${release} open`, async (t) => {
    const folder = temporaryDirectory(t);
    const archive = join(repositoryRoot, 'test/golden/stored', `${release}.tar.xz`);
    execFileSync('tar', ['--extract', '--touch', '--file', archive, '--directory', folder]);
    for (const start of ['first', 'second']) {
      const vm = openMembers(join(folder, 'c'));
      const fleet = release === '3e0541d' ? [] : openMembers(join(folder, 'm'));
      for (const member of vm) {
        t.has(member, expected, `the ${start} start has the votes and the log`);
        if (member.disks.length === 0) continue;
        t.has(readNote(member.own), { content: 'whole', names: ['disk0'] });
        t.doesNotThrow(() => readState(member.own, 'diskIdentity'));
      }
      for (const { recovering, damaged, own } of [...vm, ...fleet]) {
        t.same({ recovering, damaged }, { recovering: false, damaged: false });
        t.same(
          readdirSync(own).filter((name) => !isNodeFile(name)),
          [],
          'the table has all its files',
        );
      }
    }
  });
}
