/** A primary and a passive backup of some build. The third host is a witness, so that one link carries everything. */
import { execFileSync, spawn } from 'node:child_process';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { switchPort } from '../../test/faults/gray-faults.js';
import type { ReplicaStatus, SyncRecord } from '../../src/api/admin/status.js';
import type { ClusterConfig } from '../../src/api/config/config.js';
import { FalconError } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../../test/support/directory.js';
import { LiveCluster, runLong } from '../../test/support/live-cluster.js';
import type { Ran } from '../../test/support/network.js';
import { withProtection } from '../../test/support/steps/bed.js';
import { cliPath } from '../services/options.js';

export interface Layout {
  readonly checkout: string;
  /** Of the guest's memory. */
  readonly fillMiB: number;
  /** Of random data. 0: no disk. */
  readonly diskMiB: number;
}

/** Until the guest has filled its memory. */
const fillMsPerMiB = 13;

export class Pair {
  cluster!: LiveCluster;
  primary!: ReplicaStatus;
  backup!: ReplicaStatus;
  private readonly layout: Layout;
  private readonly cleanups: (() => unknown)[] = [];
  private readonly scratch: string;

  private constructor(layout: Layout) {
    this.layout = layout;
    this.scratch = temporaryDirectory(this);
  }

  static async with<T>(layout: Layout, use: (pair: Pair) => Promise<T>): Promise<T> {
    const pair = new Pair(layout);
    try {
      await pair.start();
      return await use(pair);
    } finally {
      for (const cleanup of pair.cleanups.reverse()) await cleanup();
    }
  }

  teardown(cleanup: () => unknown): void {
    this.cleanups.push(cleanup);
  }

  async killBackup(): Promise<void> {
    this.cluster.signalHost(this.backup, 'SIGKILL');
    await this.cluster.kill(this.backup);
  }

  /** Returns the resync that has protected the VM again. */
  async restartBackup(): Promise<SyncRecord> {
    await this.up('--node', this.backup.node);
    const { sync } = await withProtection(this.cluster);
    this.backup = await this.cluster.replica(this.backup.node);
    return sync.last.findLast(({ ok, reason }) => ok && reason === 'fill')!;
  }

  /** Puts a delay into the backup's cable to the replication network. */
  delayBackup(roundTripMs: number): void {
    const program = join(this.scratch, 'delay');
    execFileSync('cc', ['-O2', '-o', program, join(repositoryRoot, 'bench/bulk/delay.c')]);
    const clusterId = this.cluster.place.config.cluster.slice(-8);
    const netns = `falcon-${clusterId}-lan`;
    const commands = [
      'link add far up type bridge',
      ...['tuntap add far0 mode tap', 'link set far0 up master far'],
      ...['tuntap add near0 mode tap', 'link set near0 up master rep0'],
      `link set ${switchPort({ clusterId, node: this.backup.node, network: 'rep0' })} master far`,
    ];
    execFileSync('ip', ['-n', netns, '-batch', '-'], { input: `${commands.join('\n')}\n` });
    const args = ['netns', 'exec', netns, program, 'far0', 'near0', String(500 * roundTripMs)];
    const line = spawn('ip', args, { stdio: 'inherit' });
    this.teardown(() => line.kill());
  }

  private async start(): Promise<void> {
    const { fillMiB, diskMiB } = this.layout;
    const options = ['--fabric', 'tcp', '--memory', `${fillMiB + 256}M`, '--kernel', this.buildGuest()];
    if (diskMiB > 0) options.push('--disk', `${diskMiB}M`);
    const cluster = await LiveCluster.initBy((...args) => this.falcon(...args), this, ...options);
    this.cluster = cluster;
    this.teardown(() => this.falcon('down', cluster.directory, '--force'));
    this.configure();
    if (diskMiB > 0) this.createDisks();
    await this.up();
    this.primary = await withProtection(cluster);
    this.backup = await cluster.replica(cluster.place.config.nodes[1 - this.primary.index]!.name);
  }

  /** Edits the file as it is, because an earlier build refuses the fields that this one would add. */
  private configure(): void {
    const path = join(this.cluster.directory, 'falcon.json');
    const config = JSON.parse(readFileSync(path, 'utf8')) as ClusterConfig;
    const readyAfterMs = 1000 + fillMsPerMiB * this.layout.fillMiB;
    const nodes = config.nodes.map((node, at) => ({ ...node, vm: at < 2 }));
    const vm = { ...config.vm, ready: 'started', readyAfterMs, backups: 'passive' };
    writeFileSync(path, JSON.stringify({ ...config, nodes, vm }));
    this.cluster.reread();
  }

  private createDisks(): void {
    const first = join(this.cluster.directory, this.cluster.place.config.nodes[0]!.name, 'disks');
    mkdirSync(first, { recursive: true, mode: 0o700 });
    const blocks = ['bs=1M', `count=${this.layout.diskMiB}`, 'iflag=fullblock', 'conv=fsync', 'status=none'];
    execFileSync('dd', ['if=/dev/urandom', `of=${join(first, 'disk0.raw')}`, ...blocks]);
    chmodSync(join(first, 'disk0.raw'), 0o600);
  }

  private buildGuest(): string {
    const cwd = this.scratch;
    const source = join(repositoryRoot, 'bench/bulk/guest.S');
    execFileSync('as', ['--32', '--defsym', `FILL_MIB=${this.layout.fillMiB}`, '-o', 'kernel.o', source], {
      cwd,
    });
    execFileSync('ld', ['-m', 'elf_i386', '-n', '-Ttext=0x100000', '-o', 'kernel', 'kernel.o'], { cwd });
    return join(cwd, 'kernel');
  }

  private async up(...args: string[]): Promise<void> {
    const { status, err } = await this.falcon('up', this.cluster.directory, ...args);
    if (status !== 0) throw new FalconError('START_FAILED', err);
  }

  private falcon(...args: string[]): Promise<Ran> {
    return runLong(process.execPath, [join(this.layout.checkout, cliPath), ...args]);
  }
}
