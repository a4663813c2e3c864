/** A guest with SSH and Redis on a LAN of namespaces, under Falcon or under plain QEMU. */
import { execFileSync, spawn } from 'node:child_process';
import { truncateSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';

import type { Test } from 'tap';

import { outputOf, Session } from '../../../cluster/chaos/programs.js';
import type { Argv } from '../../../cluster/chaos/programs.js';
import { ssh } from '../../../cluster/chaos/workloads.js';
import { oneEmulated, qemuArguments } from '../../../src/adapters/qemu-arguments.js';
import { qemuVmOf } from '../../../src/api/vm-shape.js';
import { waitUntil } from '../../../src/lib/time.js';
import { qemuBinary } from '../../qemu/lab.js';
import { guestImage } from '../../qemu/redis-guest.js';
import { LiveCluster } from '../live-cluster.js';
import { withProtection } from '../steps/bed.js';

export const guestAddress = '10.77.1.10';
export const clientAddress = '10.77.1.100';
/** The least that the configuration takes. */
export const connectionsMax = 64;

const diskBytes = 16 * 2 ** 30;
const append = 'ipv6.disable=0 falcon.ip6=fd00:77::10/64';
const bootMs = 120_000;
const image = (): ReturnType<typeof guestImage> =>
  guestImage('--service', 'ssh-redis', '--disk', '--modules', 'macvlan 8021q');

export class Site {
  readonly t: Test;
  readonly cluster: LiveCluster;
  /** Without a daemon. */
  readonly isPlain: boolean;

  private constructor(t: Test, cluster: LiveCluster, isPlain: boolean) {
    this.t = t;
    this.cluster = cluster;
    this.isPlain = isPlain;
  }

  /** The defaults of real hosts and of an imported VM, except for the size of the flow table. */
  static async start(t: Test, kind: 'plain' | 'auto' | 'passive' | 'active'): Promise<Site> {
    const { kernel, initrd } = image();
    const cluster = await LiveCluster.init(
      t,
      ...['--fabric', 'tcp', '--lan', 'learn', '--disk', `${diskBytes / 2 ** 30}G`],
      ...['--kernel', kernel, '--initrd', initrd, '--append', append],
      ...(kind === 'plain' ? [] : ['--backups', kind]),
    );
    cluster.configure(({ vm }) => ({ vm: { ...vm, moreAddresses: null, connectionsMax } }));
    const site = new Site(t, cluster, kind === 'plain');
    t.match(kind === 'plain' ? cluster.net('up') : await cluster.up(), { status: 0 });
    await site.run('lan', 'ip', 'link', 'set', 'lan0', 'type', 'bridge', 'mcast_snooping', '1');
    if (kind === 'plain') site.startPlainQemu();
    const answers = (): Promise<boolean> =>
      site.guest('busybox --install -s /bin').then(
        () => true,
        () => false,
      );
    t.ok(await waitUntil(answers, { timeoutMs: bootMs, everyMs: 500 }), 'the guest answers');
    return site;
  }

  /** `place`: lan, client, a node or a neighbour. */
  namespace(place: string): string {
    return `falcon-${this.cluster.place.config.cluster.slice(-8)}-${place}`;
  }

  run(place: string, ...argv: Argv): Promise<string> {
    return outputOf(['ip', 'netns', 'exec', this.namespace(place), ...argv]);
  }

  /** A program that runs until the test ends, and answers each line with one line. */
  session(place: string, ...argv: Argv): Session {
    const session = new Session(['ip', 'netns', 'exec', this.namespace(place), ...argv]);
    this.t.teardown(() => session.close());
    return session;
  }

  guest(line: string): Promise<string> {
    return this.run('client', ...ssh(guestAddress, line));
  }

  /** One more machine on the LAN. */
  async addNeighbour(name: string, address: string): Promise<void> {
    const namespace = this.namespace(name);
    await outputOf(['ip', 'netns', 'add', namespace]);
    this.t.teardown(() => void execFileSync('ip', ['netns', 'delete', namespace]));
    await this.run(
      'lan',
      'ip',
      'link',
      'add',
      name,
      'type',
      'veth',
      'peer',
      'name',
      'eth0',
      'netns',
      namespace,
    );
    await this.run('lan', 'ip', 'link', 'set', name, 'master', 'lan0', 'up');
    await this.run(
      name,
      'sh',
      '-c',
      `ip addr add ${address}/24 dev eth0 && ip link set eth0 up && ip link set lo up`,
    );
  }

  /** The port of the LAN's switch behind which the guest runs. */
  async port(): Promise<string> {
    const node = this.isPlain ? 'h1' : (await this.cluster.primary()).node;
    const links = JSON.parse(await this.run('lan', 'ip', '-json', 'link')) as {
      ifname: string;
      ifalias?: string;
    }[];
    return links.find(({ ifalias }) => ifalias?.startsWith(`${node}:lan0:`))!.ifname;
  }

  /** The primary's host dies, and returns. */
  async failOver(): Promise<void> {
    if (this.isPlain) return;
    const { cluster } = this;
    const old = await withProtection(cluster);
    cluster.signalHost(old, 'SIGKILL');
    await cluster.primary(old.view);
    this.t.match(await cluster.up('--node', old.node), { status: 0 });
  }

  private startPlainQemu(): void {
    const { directory, config } = this.cluster.place;
    const vm = qemuVmOf(config);
    const [path, readySocket] = [join(directory, 'plain.raw'), join(directory, 'ready.sock')];
    writeFileSync(path, '');
    truncateSync(path, diskBytes);
    const server = createServer((socket) => socket.on('error', () => undefined).resume()).listen(readySocket);
    const files = image();
    const binary = qemuBinary();
    const args = qemuArguments({
      ...{ ...oneEmulated, ...files, binary, append: `${files.append} ${append}`, memoryMiB: vm.memoryMiB },
      disks: [{ name: 'disk0', path, beside: '', bytes: diskBytes, bus: 'virtio-blk' }],
      ...{ macs: [vm.mac], mtu: vm.mtu, address: `${guestAddress}/24` },
      netdevs: [`ifname=${vm.tap},script=no,downscript=no,vhost=off`],
      ...{ ready: 'service', readySocket, qmpSocket: join(directory, 'qmp.sock') },
      ...{ user: null, ramPath: null, console: 'null' },
    });
    const qemu = spawn('ip', ['netns', 'exec', this.namespace('h1'), binary, ...args], { stdio: 'ignore' });
    this.t.teardown(() => {
      qemu.kill('SIGKILL');
      server.close();
    });
  }
}
