/** How an operator gets to the VM. */
import t from 'tap';

import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { reachLines } from '../../src/operations/lifecycle/reach.js';

const config = (vm: object, netns: object = {}): ClusterConfig =>
  parseConfig({
    version: 1,
    cluster: 'demo-0a1b2c3d',
    nodes: [{ name: 'h1', address: '10.77.0.1', ...netns }],
    vm,
  });

t.test('the address, and the way through the client namespace where hosts are namespaces', async (t) => {
  const web = { kind: 'qemu', address: '10.77.1.20', port: 80 };
  t.same(reachLines(config(web)), ['configured address: 10.77.1.20 port 80'], 'nobody has tried it');
  t.same(reachLines(config(web), true), ['clients reach the VM at 10.77.1.20 port 80']);
  t.same(reachLines(config(web, { netns: 'falcon-0a1b2c3d-h1' })), [
    'configured address: 10.77.1.20 port 80; on this machine start clients with: ip netns exec falcon-0a1b2c3d-client',
  ]);
  t.same(reachLines(config({ kind: 'none' })), [], 'there is no VM');
});
