/** The baseline: the same guest and QEMU without Falcon, on an ordinary tap with its offloads. */
import { spawn } from 'node:child_process';
import { statSync } from 'node:fs';
import { createServer } from 'node:net';
import { basename, join } from 'node:path';

import { outputOf } from '../../cluster/chaos/programs.js';
import { oneEmulated, qemuArguments } from '../../src/adapters/qemu/qemu-arguments.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import { address, clientAddress, limits } from './constants.js';
import type { HostProcess } from './cpu.js';
import { build } from './images.js';
import type { GuestSetup, Target } from './target.js';

export class PlainGuest implements Target {
  readonly scratch: string;
  readonly netns: string;
  private readonly setup: GuestSetup;
  private readonly running: HostProcess[] = [];
  private readonly cleanups: (() => unknown)[] = [];

  constructor(scratch: string, setup: GuestSetup) {
    this.scratch = scratch;
    this.netns = basename(scratch);
    this.setup = setup;
  }

  async start(): Promise<void> {
    const { image, machine } = this.setup;
    const binary = await build('cluster/qemu/build', '--cached');
    const qmpSocket = join(this.scratch, 'qmp.sock');
    const readySocket = join(this.scratch, 'ready.sock');
    // QEMU does not start without a listener.
    const server = createServer((socket) => socket.on('error', () => undefined).resume()).listen(readySocket);
    this.cleanups.push(() => server.close());
    await this.createNetwork();
    const args = qemuArguments({
      ...oneEmulated,
      ...machine,
      ...(image.kind === 'installed' ? { kernel: null, initrd: null, append: '' } : image),
      binary,
      disks: await this.createDisks(),
      ready: image.kind === 'initrd' ? 'service' : 'agent',
      macs: ['52:54:00:fa:1c:01'],
      mtu: 1500,
      address: `${address}/24`,
      netdevs: ['ifname=vm0,script=no,downscript=no,vhost=off'],
      qmpSocket,
      readySocket,
      user: null,
      ramPath: null,
      console: 'null',
    });
    const qemu = spawn('ip', ['netns', 'exec', this.netns, binary, ...args], {
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    const exited = new Promise((resolve) => qemu.once('close', resolve));
    this.cleanups.push(async () => {
      qemu.kill('SIGKILL');
      await exited;
    });
    if (qemu.pid !== undefined) this.running.push({ role: 'plain', pid: qemu.pid, qmpSocket });
  }

  async stop(): Promise<void> {
    for (const cleanup of this.cleanups.splice(0).reverse()) await cleanup();
  }

  settle(): Promise<void> {
    return this.setup.interrupt.pause(limits.settleMs);
  }

  processes(): Promise<HostProcess[]> {
    return Promise.resolve(this.running);
  }

  async watch<T>(load: () => Promise<T>): Promise<[T, null]> {
    return [await load(), null];
  }

  private async createNetwork(): Promise<void> {
    await outputOf(['ip', 'netns', 'add', this.netns]);
    this.cleanups.push(() => outputOf(['ip', 'netns', 'delete', this.netns]));
    await outputOf(['ip', '-n', this.netns, 'tuntap', 'add', 'vm0', 'mode', 'tap']);
    await outputOf(['ip', '-n', this.netns, 'address', 'add', `${clientAddress}/24`, 'dev', 'vm0']);
    await outputOf(['ip', '-n', this.netns, 'link', 'set', 'vm0', 'up']);
  }

  private async createDisks(): Promise<DiskPlace[]> {
    const { image } = this.setup;
    const path = join(this.scratch, 'disk.raw');
    if (image.kind === 'installed') await outputOf(['cp', '--sparse=always', image.path, path]);
    else if (image.diskMiB !== null) await outputOf(['truncate', '-s', `${image.diskMiB}M`, path]);
    else return [];
    // Otherwise the guest's first flush pays for the copy.
    await outputOf(['sync', path]);
    return [{ name: 'disk0', path, beside: `${path}.copy`, bytes: statSync(path).size, bus: 'virtio-blk' }];
  }
}
