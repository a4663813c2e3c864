/**
 * Each way in which a guest is told that a write is durable, followed by a power cut on two hosts and a witness.
 * The primary's files are read directly. The VM then boots without that host, so the guest reads the backup's.
 * Each row has a power cut of its own, because one row's fsync would cover the writes of another.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { whyNoVolumes } from '../faults/volumes.js';
import { nodePaths, type NodePaths } from '../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { diskBuses } from '../../src/lib/disks.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { qemuOfSeries } from '../qemu/lab.js';
import { shell } from './hardware-shell.js';
import { falcon, LiveCluster } from './live-cluster.js';
import { whyNoNamespaces } from './network.js';
import { cutPower, mountVolumes } from './power-cut.js';
import { withProtection } from './steps/bed.js';
import { silentMemberMs } from './timing.js';

const timeout = 3_000_000;
const bootMs = 300_000;

interface Row {
  /** Shell commands. `prepare` runs before the failover. `read` prints the mark once for each of `files`. */
  readonly prepare?: string;
  write(mark: string): string;
  read(mark: string): string;
  files(paths: NodePaths): string[];
}

const disks = '/dev/vda /dev/sda /dev/sdb';
const markBytes = 16;

function diskRow(mode: string): Row {
  return {
    write: (mark) => `for disk in ${disks}; do printf ${mark} | write-block ${mode} $disk 1; done`,
    read: () =>
      `for disk in ${disks}; do dd if=$disk bs=4096 skip=1 count=1 2>/dev/null | head -c ${markBytes}; done`,
    files: (paths) => diskBuses.map((bus) => join(paths.disks, `${bus}.raw`)),
  };
}

const variable = (name: string): string =>
  `/sys/firmware/efi/efivars/${name}-12345678-1234-1234-1234-123456789abc`;
const tpm = 'TPM2TOOLS_TCTI=device:/dev/tpmrm0 tpm2';

const diskRows: Record<string, Row> = {
  'flushed writes': diskRow('flush'),
  'writes with FUA': diskRow('fua'),
  'writes with the write cache off': {
    ...diskRow('plain'),
    prepare: `for cache in /sys/block/vda/cache_type /sys/class/scsi_disk/*/cache_type; do
      echo write through >$cache; grep -v 'write through' $cache; done`,
  },
};

const firmwareRows: Record<string, Row> = {
  'a UEFI variable': {
    // Its attributes come first.
    write: (mark) => `printf '\\007\\000\\000\\000${mark}' >${variable(mark)}`,
    read: (mark) => `tail -c ${markBytes} ${variable(mark)}`,
    files: (paths) => [paths.uefi],
  },
  "the TPM's NV memory": {
    prepare: `${tpm} nvdefine -Q -s ${markBytes} 1 2>/dev/null`,
    write: (mark) => `printf ${mark} | ${tpm} nvwrite -C o -i - 1`,
    read: () => `${tpm} nvread -C o -s ${markBytes} 1`,
    files: (paths) => [join(paths.disks, 'tpm.raw')],
  },
};

const common = ['--accelerator', 'tcg', '--fabric', 'tcp', '--lan', 'learn', '--memory', '384M'];

/** Without firmware, which makes each boot several times as long. */
async function withDisks(t: Test, guest: string): Promise<LiveCluster> {
  const files = ['--kernel', join(guest, 'vmlinuz'), '--initrd', join(guest, 'initrd')];
  const cluster = await LiveCluster.init(t, ...common, ...files);
  const disks = diskBuses.map((bus) => ({ name: bus, bus, sizeMiB: 1 }));
  cluster.configure((config) => ({ vm: { ...qemuVmOf(config), disks } }));
  return cluster;
}

function withFirmware(t: Test, guest: string): Promise<LiveCluster> {
  return LiveCluster.initBy(
    (_init, directory, ...args) => falcon('import', directory, join(guest, 'boot.img'), ...args),
    t,
    ...[...common, '--firmware', 'uefi', '--tpm', '--ready', 'service', '--format', 'raw'],
  );
}

async function failOver(t: Test, cluster: LiveCluster): Promise<void> {
  const primary = await withProtection(cluster);
  cluster.signalHost(primary, 'SIGKILL');
  await cluster.primary(primary.view);
  t.match(await cluster.up('--node', primary.node), { status: 0 });
}

interface Rig {
  readonly cluster: LiveCluster;
  readonly images: ReadonlyMap<string, string>;
}

async function testRow(t: Test, { cluster, images }: Rig, row: Row, afterFailover: boolean): Promise<void> {
  const mark = randomBytes(markBytes / 2).toString('hex');
  t.equal(await shell(t, cluster, row.prepare ?? 'true'), '');
  if (afterFailover) await failOver(t, cluster);
  const primary = await withProtection(cluster);
  t.equal(await shell(t, cluster, row.write(mark)), '', 'the guest is told that it is durable');
  await cutPower(t, cluster, images);

  const files = row.files(nodePaths(cluster.directory, primary.node));
  const lacking = files.filter((path) => !readFileSync(path).includes(mark));
  t.same(lacking, [], 'the primary has it');
  for (const node of images.keys())
    if (node !== primary.node) t.match(await cluster.launch(node), { status: 0 });
  await cluster.primary(0, bootMs);
  t.equal(await shell(t, cluster, row.read(mark)), mark.repeat(files.length), 'the backup has it');
  t.match(await cluster.up('--node', primary.node), { status: 0 });
}

export function testPowerCuts(series: string): void {
  const qemu = qemuOfSeries(series);
  const whyNoQemu = qemu === null && `needs cluster/qemu/build --series ${series}`;
  const skip = whyNoNamespaces() ?? whyNoVolumes() ?? whyNoQemu;
  t.setTimeout(timeout);
  for (const [what, makeCluster, rows] of [
    ['disks', withDisks, diskRows],
    ['UEFI and TPM', withFirmware, firmwareRows],
  ] as const) {
    void t.test(`${what} with QEMU ${series}`, { skip, timeout }, async (t) => {
      const guest = execFileSync(join(repositoryRoot, 'test/hardware/build'), { encoding: 'utf8' }).trim();
      const cluster = await makeCluster(t, guest);
      cluster.configure((config) => ({
        timeouts: { silentMemberMs },
        nodes: config.nodes.map((node, index) => ({ ...node, vm: index < 2 })),
        vm: { ...qemuVmOf(config), qemu, port: 23 },
      }));
      const rig = { cluster, images: mountVolumes(t, cluster) };
      t.match(await cluster.up(), { status: 0 });
      for (const afterFailover of [true, false]) {
        for (const [name, row] of Object.entries(rows)) {
          const when = afterFailover ? 'after' : 'before';
          await t.test(`${name} ${when} a failover`, { timeout }, (t) => testRow(t, rig, row, afterFailover));
          if (!t.passing()) return;
        }
      }
    });
  }
}
