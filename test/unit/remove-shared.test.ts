/** Two commands may remove a cluster's shared memory at once: `down`, and the `up` that it interrupts. */
import fs, { existsSync, mkdirSync, rmSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

import t from 'tap';

import { shmDirectory } from '../../src/api/directory/cluster.js';
import { removeShared } from '../../src/api/host/lifecycle.js';

for (const call of ['readdirSync', 'rmdirSync'] as const)
  void t.test(`another command removes the folder just before ${call}`, (t) => {
    const cluster = `remove-shared-${process.pid}`;
    const directory = shmDirectory(cluster);
    mkdirSync(directory, { mode: 0o700 });
    const real: (path: string) => unknown = fs[call];
    const { rmdirSync } = fs;
    const replace = (by: typeof real): void => {
      Object.assign(fs, { [call]: by });
      syncBuiltinESMExports();
    };
    t.teardown(() => {
      replace(real);
      rmSync(directory, { recursive: true, force: true });
    });
    replace((path) => {
      rmdirSync(directory);
      return real(path);
    });

    t.doesNotThrow(() => removeShared(cluster, (line) => t.fail(line)));
    t.notOk(existsSync(directory));
    t.end();
  });
