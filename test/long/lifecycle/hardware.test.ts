/** Each device of `vm.hardware` is in use while the guest is checkpointed and its primary is killed. One TCP connection lasts through it all. */
import { createHash, randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { addMedia } from '../../../src/adapters/qemu/media.js';
import { clientNamespace, mediaDirectory, nodePaths } from '../../../src/api/directory/cluster.js';
import { newHardware } from '../../../src/api/config/hardware-config.js';
import type { Hardware } from '../../../src/lib/hardware.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { untilProtected } from '../../support/console-cases.js';
import { startConsole, startProgram, Viewer } from '../../support/consoles.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const skip = whyNoNamespaces() ?? false;
const uuid = '0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0';
const variable = '/sys/firmware/efi/efivars/Falcon-12345678-1234-1234-1234-123456789abc';
t.setTimeout(1_200_000);

/** Runs a line in the guest, always over the same connection. */
type Shell = (line: string) => Promise<string>;

interface Rig {
  readonly cluster: LiveCluster;
  readonly shell: Shell;
  /** The MD5 of the image in the first CD-ROM drive, and its device. */
  readonly cdrom: { readonly md5: string; readonly device: string };
}

function openShell(t: Test, { place: { config } }: LiveCluster): Shell {
  const words = ['netns', 'exec', clientNamespace(config.cluster), 'busybox', 'nc', config.vm.address, '23'];
  const { input, out } = startProgram(t, 'ip', words);
  return async (line) => {
    input.write(`{ ${line}\n} 2>&1; echo =end=\n`);
    return (await out.expect(/^([^]*?)=end=\n/)).trim();
  };
}

const md5 = (bytes: Buffer | string): string => createHash('md5').update(bytes).digest('hex');

/** A SATA disk, e1000e, a display and virtio-rng; with UEFI the guest boots from the second CD-ROM drive. */
async function start(
  t: Test,
  firmware: 'kernel' | 'uefi',
  backups: string,
  wishes: Partial<Hardware>,
): Promise<Rig> {
  const built = await runLong(join(repositoryRoot, 'test/hardware/build'), []);
  if (built.status !== 0) throw new Error(built.err);
  const guest = built.out.trim();
  const files = ['--kernel', join(guest, 'vmlinuz'), '--initrd', join(guest, 'initrd')];
  const cluster = await LiveCluster.init(
    t,
    ...files,
    '--accelerator',
    'tcg',
    '--memory',
    '384M',
    '--backups',
    backups,
  );
  const [content, path] = [randomBytes(4 * 2 ** 20), join(temporaryDirectory(t), 'data.iso')];
  writeFileSync(path, content);
  const media = mediaDirectory(cluster.directory);
  const hardware = newHardware('bios', {
    ...{ uuid, nicModels: ['e1000e'], bootOrder: ['boot'], ...wishes },
    cdroms: [
      { name: 'data', bus: 'sata', image: await addMedia(media, path) },
      { name: 'boot', bus: 'virtio-scsi', image: await addMedia(media, join(guest, 'boot.img')) },
    ],
  });
  const disks = [{ name: 'disk0', sizeMiB: 16, bus: 'sata', serial: 'SN 1,2' }];
  cluster.configure(({ vm }) => ({ vm: { ...vm, firmware, hardware, disks, port: 23 } }));
  const up = await cluster.up();
  if (up.status !== 0) throw new Error(up.err);
  await untilProtected(cluster);
  const shell = openShell(t, cluster);
  const device = await shell(
    'until ls -d /sys/bus/pci/devices/*/ata*/host*/*/*/block/sr* 2>/dev/null; do usleep 100000; done',
  );
  return { cluster, shell, cdrom: { md5: md5(content), device: `/dev/${device.split('/').at(-1)}` } };
}

async function failOver(cluster: LiveCluster): Promise<void> {
  const old = await cluster.primary();
  cluster.signalHost(old, 'SIGKILL');
  await cluster.primary(old.view);
  const up = await cluster.up('--node', old.node);
  if (up.status !== 0) throw new Error(up.err);
}

async function expectDevices(t: Test, { shell }: Rig, nicAddress: string): Promise<void> {
  t.equal(await shell('cat /sys/class/dmi/id/product_uuid'), uuid);
  t.match(await shell('cat /sys/block/sda/device/vpd_pg80'), 'SN 1,2');
  t.match(await shell('readlink /sys/class/net/eth0/device/driver'), /e1000e$/);
  t.match(await shell('readlink /sys/class/net/eth0/device'), nicAddress);
  t.match(await shell('cat /sys/class/misc/hw_random/rng_current'), 'virtio_rng');
}

/** Four writers keep the disk's queue full, so a checkpoint never finds it idle by chance. */
async function expectBusyDevicesSurvive(t: Test, { cluster, shell, cdrom }: Rig): Promise<void> {
  const direct = 'bs=64k 2>/dev/null';
  const writer = `head -c 256k /dev/urandom >/tmp/$n; dd if=/tmp/$n of=/dev/sda seek=$((n * 4)) oflag=direct ${direct};
    dd if=/dev/sda skip=$((n * 4)) count=4 iflag=direct ${direct} | cmp - /tmp/$n`;
  const reader = `dd if=${cdrom.device} iflag=direct ${direct} | md5sum | grep -v ${cdrom.md5}`;
  const random = 'head -c 64 /dev/hwrng | wc -c | grep -vx 64';
  const loop = (body: string): string => `while [ ! -e /tmp/stop ]; do ${body}; done >>/tmp/wrong 2>&1 &`;
  const lines = Array.from({ length: 100_000 }, (_, i) => i + 1).join('\n');
  await shell('seq 100000 >/tmp/lines');
  await shell(`for n in 0 1 2 3; do ${loop(writer)} done; ${loop(reader)} ${loop(random)}`);
  for (let round = 0; round < 2; round++) {
    await untilProtected(cluster);
    t.equal(md5(await shell('cat /tmp/lines')), md5(lines), 'large TCP writes arrive');
    const sent = shell('for i in 1 2 3; do cat /tmp/lines; done | head -n 200000 | tail -n 100000');
    await failOver(cluster);
    t.equal(md5(await sent), md5(lines));
  }
  t.equal(await shell('touch /tmp/stop; wait; cat /tmp/wrong'), '');
  t.equal(await shell("dmesg | grep -i 'exception\\|resetting link\\|i/o error\\|hang'"), '');
  await untilProtected(cluster);
  const verified = await falcon('verify', cluster.directory, '--disks');
  t.equal(verified.status, 0, verified.err);
  t.notMatch(verified.out, /damaged|repaired/);
}

async function screenshot(t: Test, { directory }: LiveCluster): Promise<Buffer> {
  const file = join(temporaryDirectory(t), 'screen.png');
  t.match(await falcon('screenshot', directory, file), { status: 0 });
  return readFileSync(file);
}

/** The primary dies the moment that it has shown the effect of a command typed on the display. */
async function expectDisplaySurvives(t: Test, { cluster, shell }: Rig): Promise<void> {
  await shell(
    `printf '#!/bin/sh\\ntouch /tmp/typed; echo has-run >/dev/ttyS0' >/bin/mark; chmod +x /bin/mark`,
  );
  await shell(String.raw`printf '\033[?25l' >/dev/tty1`);
  const serial = startConsole(t, cluster.directory);
  const display = startConsole(t, cluster.directory, '--vnc');
  const viewer = await Viewer.connect(connect(await display.out.expect(/(.*)\n/)));
  t.ok(await viewer.hasFullScreens(1));
  const empty = await screenshot(t, cluster);
  t.equal(empty.toString('latin1', 1, 4), 'PNG');
  await untilProtected(cluster);
  const old = await cluster.primary();
  viewer.type('mark\n');
  await serial.out.expect(/has-run/);
  cluster.signalHost(old, 'SIGKILL');
  // The next primary has the keys, and may not have run the command yet.
  t.equal(await shell('until [ -e /tmp/typed ]; do usleep 100000; done; ls /tmp/typed'), '/tmp/typed');
  t.ok(await viewer.hasFullScreens(2), 'the viewer gets the screen of the next primary');
  viewer.type('mark\n');
  await serial.out.expect(/has-run/);
  t.equal(viewer.failure, null);
  display.stop();
  t.equal(await display.status, 0);
  t.match(await cluster.up('--node', old.node), { status: 0 });

  await untilProtected(cluster);
  await shell('seq 1000 1100 >/dev/tty1');
  const before = await screenshot(t, cluster);
  t.not(md5(before), md5(empty));
  await failOver(cluster);
  t.equal(md5(await screenshot(t, cluster)), md5(before), 'video RAM survives');
}

void t.test('i440fx with active backups', { skip }, async (t) => {
  const rig = await start(t, 'kernel', 'active', { rtc: 'localtime' });
  await expectDevices(t, rig, '0000:00:03.0');
  await t.test('disk, CD-ROM, RNG and NIC', (t) => expectBusyDevicesSurvive(t, rig));
  await t.test('display and keyboard', (t) => expectDisplaySurvives(t, rig));
});

void t.test('q35 and UEFI with passive backups', { skip }, async (t) => {
  const rig = await start(t, 'uefi', 'passive', { machine: 'q35' });
  const { cluster, shell } = rig;
  await expectDevices(t, rig, '0000:01:00.0');
  // The first four bytes make it non-volatile.
  await shell(String.raw`printf '\007\000\000\000kept-in-flash' >/tmp/value; cat /tmp/value >${variable}`);
  await t.test('disk, CD-ROM, RNG and NIC', (t) => expectBusyDevicesSurvive(t, rig));
  await t.test('display and keyboard', (t) => expectDisplaySurvives(t, rig));
  await t.test('UEFI variables', async (t) => {
    await untilProtected(cluster);
    for (const { name } of cluster.place.config.nodes)
      t.ok(
        readFileSync(nodePaths(cluster.directory, name).uefi).includes('kept-in-flash'),
        `${name} has them`,
      );
    t.match(await falcon('reboot', cluster.directory), { status: 0 });
    await untilProtected(cluster);
    t.match(await openShell(t, cluster)(`cat ${variable}`), 'kept-in-flash');
  });
});
