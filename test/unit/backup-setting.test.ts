/** The kind of backups, translation and logging that follow from `vm.backups`. */
import t from 'tap';

import { resolveBackups } from '../../src/api/config/backups.js';
import { parseConfig } from '../../src/api/config/config.js';

const nodes = [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.77.0.${n}` }));

void t.test('only the setting `passive` turns translation and logging off', (t) => {
  for (const [backups, release, kind, isLogged] of [
    [undefined, 'compared', 'active', true],
    ['active', 'synchronised', 'active', true],
    ['auto', 'immediate', 'active', true],
    ['auto', 'compared', 'auto', true],
    ['auto', 'synchronised', 'passive', true],
    ['passive', 'compared', 'passive', false],
    ['passive', 'synchronised', 'passive', false],
  ] as const) {
    const vm = { kind: 'qemu', backups };
    t.strictSame(
      resolveBackups(parseConfig({ version: 1, cluster: 'demo-0a1b2c3d', nodes, vm, output: { release } })),
      { setting: backups ?? 'active', kind, translatesConnections: isLogged, bypassesLog: !isLogged },
      `${backups} with ${release}`,
    );
  }
  t.end();
});
