import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { safetyOf } from '../../src/consensus/safety.js';
import { nativeOptions } from '../../src/daemon/setup/native-options.js';

function tapGso(vm: object): boolean | undefined {
  const config = parseConfig({
    version: 1,
    cluster: 'a-0a1b2c3d',
    nodes: [{ name: 'h1', address: '127.0.0.1' }],
    vm,
  });
  const safety = { count: 0, inForce: safetyOf(config), next: null, version: 0 };
  const cluster = { directory: '/a', config, secret: new Uint8Array() };
  return nativeOptions(cluster, config.nodes[0]!, { self: 0, promisedView: 0, safety }).tapGso;
}

void t.test('taps have a virtio-net header only for the QEMU of this release', (t) => {
  const vm = { kind: 'qemu', kernel: '/vmlinux', initrd: '/initrd' };
  t.equal(tapGso(vm), true);
  t.equal(tapGso({ ...vm, qemu: '/opt/older/qemu-system-x86_64' }), false);
  t.equal(tapGso({ kind: 'none' }), false);
  t.end();
});
