/** What QEMU is started with. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { oneEmulated, qemuArguments } from '../../src/adapters/qemu/qemu-arguments.js';
import { temporaryDirectory } from '../support/directory.js';

t.test('UEFI is the build that a VM has variables of', (t) => {
  const uefiVariables = join(temporaryDirectory(t), 'variables');
  const firmware = (variablesKiB: number): string | undefined => {
    writeFileSync(uefiVariables, Buffer.alloc(variablesKiB * 1024));
    const list = qemuArguments({
      ...oneEmulated,
      ...{ binary: 'qemu', kernel: null, initrd: null, append: '', memoryMiB: 64, macs: [], mtu: 1500 },
      ...{ address: '', netdevs: [], ramPath: null, console: 'null', disks: [], uefiVariables },
      ...{ qmpSocket: 'qmp', readySocket: 'ready', ready: 'started', user: null },
    });
    return list.find((word) => word.includes('unit=0'))?.replace(/^.*file=/, '');
  };
  t.equal(firmware(528), '/usr/share/OVMF/OVMF_CODE_4M.fd', 'Debian 12 and 13 have it');
  t.equal(firmware(128), '/usr/share/OVMF/OVMF_CODE.fd', 'a VM that was made when there was only this');
  t.end();
});
