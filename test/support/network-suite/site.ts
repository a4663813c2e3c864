/** A guest with SSH and Redis on a LAN of namespaces, under Falcon or under plain QEMU. */
import { execFileSync, spawn } from 'node:child_process';
import { truncateSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';

import { type Argv, outputOf, Session } from '../../chaos/programs.js';
import { ssh } from '../../chaos/workloads.js';
import { oneEmulated, qemuArguments } from '../../../src/adapters/qemu/qemu-arguments.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { assert } from '../../../src/lib/assert.js';
import type { DiskPlace } from '../../../src/lib/disks.js';
import { waitUntil } from '../../../src/lib/time.js';
import { qemuBinary } from '../../qemu/lab.js';
import { guestImage, type GuestImage } from '../../qemu/redis-guest.js';
import { LiveCluster } from '../live-cluster.js';
import { withProtection } from '../steps/bed.js';

export const guestAddress = '10.77.1.10';
export const peerAddress = '10.77.1.60';
export const clientAddress = '10.77.1.100';
/** The least that the configuration takes. */
export const connectionsMax = 64;

const append = 'ipv6.disable=0 falcon.ip6=fd00:77::10/64';
const bootMs = 120_000;
const routerModules = [
  ...['macvlan', '8021q', 'bridge', 'veth', 'wireguard', 'ip_vs_rr', 'nft_chain_nat', 'nft_nat', 'nft_masq'],
  ...[
    'xfrm_user',
    'esp4',
    'sha512_generic',
    'jitterentropy_rng',
    'drbg',
    'seqiv',
    'ctr',
    'gcm',
    'ghash_generic',
  ],
];
const images = {
  small: ['--service', 'ssh-redis', '--disk', '--modules', 'macvlan 8021q'],
  router: ['--service', 'router', '--disk', '--modules', routerModules.join(' ')],
} as const;

export interface SiteOptions {
  readonly kind: 'plain' | 'auto' | 'passive' | 'active';
  readonly image?: keyof typeof images;
  /** The guest mounts the first. */
  readonly disksGiB?: readonly number[];
  /** Fields of the configuration's `vm`. */
  readonly vm?: object;
  readonly beforeStart?: (directory: string, cluster: LiveCluster) => void;
}

interface Owner {
  teardown(handler: () => unknown): void;
}

interface PlainVm {
  readonly place: string;
  readonly tap: string;
  readonly mac: string;
  readonly address: string;
  readonly append: string;
  readonly disks: DiskPlace[];
}

export class Site {
  readonly cluster: LiveCluster;
  /** Without a daemon. */
  readonly isPlain: boolean;
  private readonly t: Owner;
  private readonly image: GuestImage;

  private constructor(t: Owner, cluster: LiveCluster, image: GuestImage, isPlain: boolean) {
    this.t = t;
    this.cluster = cluster;
    this.image = image;
    this.isPlain = isPlain;
  }

  /** With the defaults of real hosts and of an imported VM. */
  static async start(
    t: Owner,
    { kind, image = 'small', disksGiB = [16], vm = {}, beforeStart }: SiteOptions,
  ): Promise<Site> {
    const files = guestImage(...images[image]);
    const cluster = await LiveCluster.init(
      t,
      ...['--fabric', 'tcp', '--lan', 'learn', '--disk', disksGiB.map((size) => `${size}G`).join()],
      ...['--kernel', files.kernel, '--initrd', files.initrd, '--append', append],
      ...(kind === 'plain' ? [] : ['--backups', kind]),
    );
    cluster.configure((config) => ({ vm: { ...config.vm, moreAddresses: null, ...vm } }));
    beforeStart?.(cluster.directory, cluster);
    const site = new Site(t, cluster, files, kind === 'plain');
    const started = site.isPlain ? cluster.net('up') : await cluster.up();
    assert(started.status === 0, started.err);
    await site.run('lan', 'ip', 'link', 'set', 'lan0', 'type', 'bridge', 'mcast_snooping', '1');
    if (site.isPlain) site.startPlainGuest(disksGiB);
    await site.waitForSsh(guestAddress);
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

  peer(line: string): Promise<string> {
    return this.run('client', ...ssh(peerAddress, line));
  }

  /** A second guest of the same image, under plain QEMU. */
  async startPeer(): Promise<void> {
    await this.run('lan', 'sh', '-c', 'ip tuntap add peer0 mode tap && ip link set peer0 master lan0 up');
    this.startQemu({
      place: 'lan',
      tap: 'peer0',
      mac: '52:54:00:00:00:60',
      address: peerAddress,
      append: '',
      disks: [],
    });
    await this.waitForSsh(peerAddress);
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

  async isBehindGuestPort(mac: string): Promise<boolean> {
    const entries = await this.run('lan', 'bridge', 'fdb', 'show', 'br', 'lan0');
    return entries.includes(`${mac} dev ${await this.port()} `);
  }

  /** Limits what a host receives from the other replicas. */
  async slowDown({ index }: ReplicaStatus, rate: string): Promise<void> {
    const shape = ['tbf', 'rate', rate, 'burst', '32k', 'latency', '20ms'];
    await this.run('lan', 'tc', 'qdisc', 'add', 'dev', `rep${index + 1}`, 'root', ...shape);
  }

  /** The primary's host dies, and returns. */
  async failOver(): Promise<void> {
    if (this.isPlain) return;
    const { cluster } = this;
    const old = await withProtection(cluster);
    cluster.signalHost(old, 'SIGKILL');
    await cluster.primary(old.view);
    const started = await cluster.up('--node', old.node);
    assert(started.status === 0, started.err);
  }

  private async waitForSsh(address: string): Promise<void> {
    const answers = (): Promise<boolean> =>
      this.run('client', ...ssh(address, 'busybox --install -s /bin')).then(
        () => true,
        () => false,
      );
    assert(await waitUntil(answers, { timeoutMs: bootMs, everyMs: 500 }), `${address} does not answer`);
  }

  private startPlainGuest(disksGiB: readonly number[]): void {
    const { directory, config } = this.cluster.place;
    const { tap, mac } = qemuVmOf(config);
    const disks = disksGiB.map((size, index): DiskPlace => {
      const [path, bytes] = [join(directory, `plain${index}.raw`), size * 2 ** 30];
      writeFileSync(path, '');
      truncateSync(path, bytes);
      return { name: `disk${index}`, path, beside: '', bytes, bus: 'virtio-blk' };
    });
    this.startQemu({ place: 'h1', tap, mac, address: guestAddress, append, disks });
  }

  private startQemu({ place, tap, mac, address, append, disks }: PlainVm): void {
    const { directory, config } = this.cluster.place;
    const { memoryMiB, mtu } = qemuVmOf(config);
    const readySocket = join(directory, `${tap}-ready.sock`);
    const server = createServer((socket) => socket.on('error', () => undefined).resume()).listen(readySocket);
    const binary = qemuBinary();
    const args = qemuArguments({
      ...{
        ...oneEmulated,
        ...this.image,
        binary,
        append: `${this.image.append} ${append}`,
        memoryMiB,
        disks,
      },
      ...{ macs: [mac], mtu, address: `${address}/24` },
      netdevs: [`ifname=${tap},script=no,downscript=no,vhost=off`],
      ...{ ready: 'service', readySocket, qmpSocket: join(directory, `${tap}-qmp.sock`) },
      ...{ user: null, ramPath: null, console: 'null' },
    });
    const qemu = spawn('ip', ['netns', 'exec', this.namespace(place), binary, ...args], { stdio: 'ignore' });
    this.t.teardown(() => {
      qemu.kill('SIGKILL');
      server.close();
    });
  }
}
