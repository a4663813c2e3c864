/** QEMU has the machine types and the devices that a domain may have. */
import { execFileSync } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import t from 'tap';

import { driverNames } from '../../src/lib/domain.js';
import { isNewer, machineVersionOf, ubuntuMachines } from '../../src/lib/machine-types.js';
import { temporaryDirectory } from '../support/directory.js';
import { cannotRun, qemuBinary } from './lab.js';

t.setTimeout(300_000);

const output = join(temporaryDirectory(t), 'output');

/** Through a file, because the monitor drops at its exit what a pipe has not taken. */
function qemu(words: string, input = ''): string {
  const share = join(dirname(qemuBinary()), 'share');
  const fd = openSync(output, 'w');
  try {
    execFileSync(qemuBinary(), ['-L', share, ...words.split(' ')], { input, stdio: ['pipe', fd, 'pipe'] });
  } finally {
    closeSync(fd);
  }
  return readFileSync(output, 'utf8');
}

/** The devices with their properties, and the memory map. QEMU prints its address spaces in any order. */
function hardwareOf(type: string): string {
  const devices = '-device virtio-net-pci,romfile= -device virtio-balloon-pci -device VGA';
  const ask = (what: string): string =>
    qemu(`-M ${type} -S -nodefaults -display none -monitor stdio ${devices}`, `info ${what}\nquit\n`);
  const regions = ask('mtree').match(/^ +[0-9a-f]{16}-.*/gm)!;
  return [ask('qtree'), ...regions.sort()].join('\n');
}

void t.test('each has the hardware of the type that it stands for', { skip: cannotRun() }, async (t) => {
  const series = /version (\d+\.\d+)/.exec(qemu('-version'))![1]!;
  const types = Object.keys(ubuntuMachines)
    .flatMap((release) => [`pc-i440fx-${release}`, `pc-q35-${release}`])
    .filter((type) => !isNewer(machineVersionOf(type)!, series));
  t.same(
    qemu('-M help')
      .match(/^pc-\w+-[a-z]+/gm)
      ?.sort(),
    [...types].sort(),
    'QEMU and Falcon list the same',
  );
  for (const type of types)
    t.equal(hardwareOf(type), hardwareOf(type.replace(/[a-z]+$/, machineVersionOf(type)!)), type);
  t.not(hardwareOf('pc-q35-bionic'), hardwareOf('pc-q35-jammy'), 'versions can be told apart');
});

void t.test('each device that a domain may have is built', { skip: cannotRun() }, async (t) => {
  const built = qemu('-device help');
  // Only the builds with SPICE have QXL.
  const missing = driverNames.filter((name) => !name.startsWith('qxl') && !built.includes(`"${name}"`));
  t.same(missing, []);
});
