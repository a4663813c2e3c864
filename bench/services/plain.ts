/** The baseline: the same guest and QEMU without Falcon, on an ordinary tap with its offloads. */
import { spawn } from 'node:child_process';
import { statSync } from 'node:fs';
import { createServer } from 'node:net';
import { basename, join } from 'node:path';

import { outputOf } from '../../test/chaos/programs.js';
import { oneEmulated, qemuArguments } from '../../src/adapters/qemu/qemu-arguments.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import { address, clientAddress, limits } from './constants.js';
import type { HostProcess, Role } from './cpu.js';
import { build } from './images.js';
import type { GuestSetup, Target } from './target.js';

export interface Launch {
  readonly role: Role;
  readonly binary: string;
  readonly tap: string;
  readonly moreArguments?: readonly string[];
  readonly environment?: NodeJS.ProcessEnv;
}

export class PlainGuest implements Target {
  readonly scratch: string;
  readonly netns: string;
  protected readonly setup: GuestSetup;
  protected readonly cleanups: (() => unknown)[] = [];
  private readonly running: HostProcess[] = [];

  constructor(scratch: string, setup: GuestSetup) {
    this.scratch = scratch;
    this.netns = basename(scratch);
    this.setup = setup;
  }

  async start(): Promise<void> {
    const binary = await build('cluster/qemu/build', '--cached');
    await this.createNetwork();
    await this.launch({ role: 'plain', binary, tap: 'vm0' });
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

  /** Starts a QEMU, and returns the path of its monitor. */
  protected async launch({ role, binary, tap, moreArguments = [], environment }: Launch): Promise<string> {
    const { image, machine } = this.setup;
    const qmpSocket = join(this.scratch, `${role}-qmp.sock`);
    const readySocket = join(this.scratch, `${role}-ready.sock`);
    // QEMU does not start without a listener.
    const server = createServer((socket) => socket.on('error', () => undefined).resume()).listen(readySocket);
    this.cleanups.push(() => server.close());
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
      netdevs: [`ifname=${tap},script=no,downscript=no,vhost=off`],
      qmpSocket,
      readySocket,
      user: null,
      ramPath: null,
      console: 'null',
    });
    const qemu = spawn('ip', ['netns', 'exec', this.netns, binary, ...args, ...moreArguments], {
      stdio: ['ignore', 'ignore', 'inherit'],
      env: { ...process.env, ...environment },
    });
    const exited = new Promise((resolve) => qemu.once('close', resolve));
    this.cleanups.push(async () => {
      qemu.kill('SIGKILL');
      await exited;
    });
    if (qemu.pid !== undefined) this.running.push({ role, pid: qemu.pid, qmpSocket });
    return qmpSocket;
  }

  protected async createNetwork(): Promise<void> {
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
