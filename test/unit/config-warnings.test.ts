/** No edit of falcon.json switches a guarantee off in silence. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { configWarnings } from '../../src/api/directory/config-warnings.js';
import { temporaryDirectory } from '../support/directory.js';

const directory = temporaryDirectory(t);
const vm = { kind: 'qemu', mac: '52:54:00:00:00:01', address: '10.9.0.1' };
const written = {
  version: 1,
  cluster: 'shop-00000001',
  nodes: [1, 2, 3].map((n) => ({ name: `h${n}`, address: `10.0.0.${n}` })),
  output: { release: 'compared', whenUnprotected: 'hold' },
  vm: { ...vm, backups: 'auto', onPoweroff: 'stop' },
};

function warningsAfter(edit: object): string[] {
  const path = join(directory, 'falcon.json');
  writeFileSync(path, JSON.stringify({ ...written, ...edit }));
  const edited = parseConfig(JSON.parse(readFileSync(path, 'utf8')));
  return configWarnings(directory, edited, [parseConfig(written), parseConfig(written)]);
}

t.same(warningsAfter({}), []);
t.same(warningsAfter({ output: { release: 'synchronised', whenUnprotected: 'serve' } }), []);
t.same(warningsAfter({ output: {} }), [
  'warning: output.release is absent, so it changes from compared to immediate',
  'warning: output.whenUnprotected is absent, so it changes from hold to serve',
  'warning: output.release is immediate, so a failover can lose what clients were told',
]);
t.same(warningsAfter({ vm }).sort(), [
  'warning: vm.backups is absent, so it changes from auto to active',
  'warning: vm.onPoweroff is absent, so it changes from stop to restart',
]);
t.match(warningsAfter({ durability: 'memory' }), [/durability is memory/]);
t.match(warningsAfter({ guard: { lanProbe: false } }), [/guard.lanProbe is false/]);
t.match(warningsAfter({ output: { ...written.output, ports: [{ port: 514, release: 'immediate' }] } }), [
  /immediate for 514/,
]);
