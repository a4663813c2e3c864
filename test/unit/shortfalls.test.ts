/** The warnings of a new VM that its hosts cannot run. */
import t from 'tap';

import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import type { HostSurvey } from '../../src/hosts/host-requests.js';
import { shortfalls } from '../../src/operations/create/shortfalls.js';
import { threeHosts } from '../support/verdicts.js';

const vm = {
  ...qemuVmOf(threeHosts),
  memoryMiB: 4096,
  cpus: 2,
  disks: [{ name: 'a', sizeMiB: 8192, bus: 'sata' as const }],
};
const enough = { bridges: ['br0'], memoryMiB: 8192, sharedMemoryMiB: 4096, cpus: 2, diskMiB: 8192 };

function warnings(less: Partial<HostSurvey>, bridges = ['br0']): string {
  const survey = { ...enough, ...less } as HostSurvey;
  return shortfalls(vm, bridges, [{ ssh: 'h1', address: null, survey }]).join('\n');
}

void t.test('each names its remedy', (t) => {
  t.equal(warnings({}), '');
  t.match(warnings({}, []), /^without --bridge .* h1: br0$/);
  t.match(warnings({ memoryMiB: 2048, sharedMemoryMiB: 1024 }), /^h1 has 2.0 GiB of memory.*--memory$/);
  t.match(warnings({ sharedMemoryMiB: 1024 }), /^h1 has 1.0 GiB in \/dev\/shm/);
  t.match(warnings({ cpus: 1 }), /--cpus$/);
  t.match(warnings({ diskMiB: 1024 }), /can grow to 8.0 GiB/);
  t.end();
});
