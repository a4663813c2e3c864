/** The guest of test/hardware beside a libvirt host, with a shell over one connection, and each way in which a VM can move. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Test } from 'tap';

import { guestAddress, LibvirtHost } from '../../cluster/demo/libvirt-host.js';
import { Domain } from '../../src/adapters/libvirt/virsh.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { answered, fetchAll } from '../../src/operations/replicas.js';
import { startProgram } from './consoles.js';
import { keepLogs } from './directory.js';
import { runLong } from './live-cluster.js';

const commandMs = 300_000;

/** What the guest knows of its hardware, one fact in each line. Names such as sda depend on the order of probing. */
const inventory = `cd /sys; {
grep . bus/pci/devices/*/modalias bus/virtio/devices/*/features class/dmi/id/*_* class/tpm/*/device/modalias
grep . bus/pci/devices/*/acpi_index devices/system/clocksource/*/available* devices/system/cpu/cpu?/topology/core_cpus
grep -m 2 -E '^(model name|flags)' /proc/cpuinfo; cat bus/usb/devices/*/product; ls bus/acpi/devices firmware/qemu_fw_cfg/by_name/etc
for d in block/[sv]*; do
  echo drive $(realpath $d | grep -o '0000:..:....') $(cat $d/size $d/queue/*al_block_size $d/serial $d/device/wwid $d/device/model) $(strings $d/device/vpd_pg83)
done
for n in class/net/eth*; do echo NIC $n $(realpath $n/device) $(cat $n/address $n/mtu) $(ls $n/queues); done
for name in PK KEK db dbx SecureBoot Falcon; do md5sum firmware/efi/efivars/$name-*; done
} 2>/dev/null | sort`;

export class HardwareDomain {
  readonly host = new LibvirtHost();
  readonly domain = new Domain(this.host.libvirt, 'shop');
  /** The elements of `<os>` that boot the guest without a disk. */
  kernel = '';
  private readonly t: Test;
  private session: ReturnType<typeof startProgram> | null = null;
  private boot = '';

  private constructor(t: Test) {
    this.t = t;
  }

  /** The host's images then include `boot.img`. */
  static async prepare(t: Test): Promise<HardwareDomain> {
    const built = execFileSync(join(repositoryRoot, 'test/hardware/build'), { encoding: 'utf8' }).trim();
    const rig = new HardwareDomain(t);
    const { host } = rig;
    t.teardown(() => {
      keepLogs(host.directory);
      return host.end();
    });
    await host.start();
    for (const name of ['vmlinuz', 'initrd', 'boot.img'])
      copyFileSync(join(built, name), join(host.images, name));
    const { append } = JSON.parse(readFileSync(join(built, 'manifest.json'), 'utf8')) as { append: string };
    rig.kernel = `<kernel>${host.images}/vmlinuz</kernel><initrd>${host.images}/initrd</initrd><cmdline>${append}</cmdline>`;
    return rig;
  }

  /** A raw image of 4 MiB, full of its name. Returns its path. */
  image(name: string): string {
    const path = join(this.host.images, name);
    writeFileSync(path, Buffer.alloc(4 << 20, name));
    return path;
  }

  async start(content: string): Promise<void> {
    await this.host.libvirt.define(
      `<domain type='qemu'><name>shop</name><memory unit='MiB'>384</memory>${content}</domain>`,
    );
    await this.domain.run('start');
    await this.awaitBoot();
  }

  /** Connects to another boot than the last. */
  async awaitBoot(): Promise<void> {
    const netns = ['netns', 'exec', this.host.clientNetns];
    const ask = `exec 3<>/dev/tcp/${guestAddress}/23 && echo 'cat /proc/sys/kernel/random/boot_id; exit' >&3 && cat <&3`;
    const before = this.boot;
    const isNew = async (): Promise<boolean> => {
      this.boot = (await runLong('ip', [...netns, 'timeout', '3', 'bash', '-c', ask])).out;
      return this.boot !== '' && this.boot !== before;
    };
    if (!(await waitUntil(isNew, { timeoutMs: commandMs, everyMs: 500 })))
      throw new Error('the guest does not boot');
    this.session = startProgram(this.t, 'ip', [...netns, 'busybox', 'nc', guestAddress, '23']);
  }

  async shell(line: string): Promise<string> {
    this.session!.input.write(`{ ${line}\n} 2>&1; echo =end=\n`);
    return (await this.session!.out.expect(/^([^]*?)=end=\n/)).trim();
  }

  async inventory(): Promise<string[]> {
    return (await this.shell(inventory)).split('\n');
  }

  attempt(...args: string[]): ReturnType<typeof runLong> {
    return runLong(process.execPath, [join(repositoryRoot, 'dist/src/cli/main.js'), ...args], {}, commandMs);
  }

  /** Throws unless it succeeds. */
  async falcon(...args: string[]): Promise<string> {
    const { status, out, err } = await this.attempt(...args);
    if (status !== 0) throw new Error(`falcon ${args.join(' ')}: ${out}${err}`);
    return out;
  }

  protect(...more: string[]): Promise<string> {
    const { uri, cluster } = this.host;
    return this.falcon(
      'protect',
      'shop',
      '--connect',
      uri,
      '--dir',
      cluster,
      '--address',
      `${guestAddress}/24`,
      '--lan',
      'learn',
      ...more,
    );
  }

  unprotect(...more: string[]): Promise<string> {
    const { uri, cluster, images } = this.host;
    return this.falcon('unprotect', cluster, '--connect', uri, '--images', images, ...more);
  }

  async awaitProtection(): Promise<void> {
    const holds = async (): Promise<boolean> =>
      (await this.attempt('health', this.host.cluster)).status === 0;
    if (!(await waitUntil(holds, { timeoutMs: commandMs, everyMs: 1000 })))
      throw new Error('the VM is not protected');
  }

  /** Kills the daemon and the QEMU of the primary, or of all replicas. Returns the primary's name. */
  async kill(which: 'primary' | 'all'): Promise<string> {
    const rows = answered(await fetchAll(openCluster(this.host.cluster)));
    const primary = rows.find(({ role }) => role === 'primary')!;
    const pids = (which === 'all' ? rows : [primary]).flatMap(({ pid, guest }) => [pid, guest.pid ?? pid]);
    for (const name of ['SIGSTOP', 'SIGKILL'] as const) for (const pid of pids) signal(pid, name);
    return primary.node;
  }

  /** The dead replica then returns. */
  async failOver(): Promise<void> {
    await this.awaitProtection();
    const node = await this.kill('primary');
    await this.shell('true');
    await this.falcon('up', this.host.cluster, '--node', node);
    await this.awaitProtection();
  }

  async reboot(): Promise<void> {
    await this.falcon('reset', this.host.cluster);
    await this.awaitBoot();
  }

  /** Replaces the cluster with its restored backup. libvirt forgets the domain, its UEFI variables and its TPM. */
  async restore(): Promise<void> {
    const { cluster, directory } = this.host;
    const vault = join(directory, 'vault');
    await this.falcon('backup', cluster, '--repository', vault);
    await this.falcon('destroy', cluster, '--yes');
    if ((await this.host.libvirt.names()).includes('shop')) await this.domain.run('undefine', '--nvram');
    await this.falcon('restore', cluster, vault, '--accelerator', 'tcg', '--lan', 'learn');
    rmSync(vault, { recursive: true });
    await this.falcon('up', cluster);
    await this.awaitBoot();
  }
}
