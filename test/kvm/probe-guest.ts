// Linux, by default under KVM, on Falcon's virtual hardware, with probe.c as its only process.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';

import { oneEmulated, qemuArguments } from '../../src/adapters/qemu/qemu-arguments.js';
import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { makeRamFile } from '../../src/adapters/qemu/ram-file.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import type { Test } from '../qemu/host.js';
import { qemuBinary } from '../qemu/lab.js';
import { Lines } from '../qemu/lines.js';
import { guestImage } from '../qemu/redis-guest.js';
import { DIES_WITH_US, PREFIX, remember } from '../qemu/remains.js';
import { pagesOfRuns } from '../qemu/tiny.js';
import { temporaryDirectory } from '../support/directory.js';

const SILENCE_MS = 10_000;
const MEMORY_MIB = 128;
export const RAM_BYTES = MEMORY_MIB * 1024 * 1024;
/** The NIC has a driver and interrupts, and is connected to nothing. */
const NIC = ['-netdev', 'hubport,id=lan,hubid=0', '-device', 'virtio-net-pci,netdev=lan,romfile='];
const MONITOR = ['-chardev', 'socket,id=monitor,fd=3', '-mon', 'chardev=monitor,mode=control'];

export interface ProbeOptions {
  readonly accelerator?: 'kvm' | 'tcg';
  readonly disks?: readonly DiskPlace[];
  /** Options of the NIC's tap, which QEMU makes in a network namespace of its own. */
  readonly tap?: string;
  readonly binary?: string | undefined;
  /** A library for LD_PRELOAD. */
  readonly preload?: string | undefined;
  /** Boots instead of Linux. */
  readonly kernel?: string;
  /** A file of RAM_BYTES and a trailer, instead of the one that falcond would make. */
  readonly ramPath?: string;
}

/** The binaries of a pair whose QEMUs differ. */
export interface PairQemu {
  readonly primary: string;
  readonly backup: string;
}

let guests = 0;

export class ProbeGuest {
  readonly qmp: QmpClient;
  readonly pid: number;
  readonly ramPath: string;
  readonly statePath: string;
  readonly kill: () => void;
  private readonly dirtyPath: string;
  private readonly port: Promise<Lines>;

  /** The guest is paused before its first instruction. Its console goes to standard error. */
  constructor(t: Test, initrd: string, options: ProbeOptions = {}) {
    const {
      accelerator = 'kvm',
      disks = [],
      tap,
      binary = qemuBinary(),
      kernel = guestImage().kernel,
    } = options;
    const directory = temporaryDirectory(t);
    const name = `${PREFIX}${process.pid}-probe${guests++}`;
    this.ramPath = options.ramPath ?? makeRamFile({ directory: '/dev/shm', name, bytes: RAM_BYTES });
    this.statePath = join(directory, 'state');
    this.dirtyPath = join(directory, 'dirty');
    const readySocket = join(directory, 'probe.sock');
    const server = createServer().listen(readySocket);
    this.port = once(server, 'connection').then(([socket]) => new Lines(socket as Socket, socket as Socket));

    const args = qemuArguments({
      ...oneEmulated,
      ...guestImage(),
      accelerator,
      cpuModel: accelerator === 'kvm' ? 'Nehalem,tsc-deadline=on' : null,
      cpus: 2,
      binary,
      kernel,
      initrd,
      memoryMiB: MEMORY_MIB,
      disks,
      ready: 'service',
      macs: tap === undefined ? [] : ['52:54:00:fa:1c:01'],
      netdevs: tap === undefined ? [] : [tap],
      mtu: 1500,
      address: '',
      ramPath: this.ramPath,
      console: 'stdio',
      qmpSocket: join(directory, 'qmp.sock'),
      readySocket,
      user: null,
    });
    const command = tap === undefined ? [binary, ...args, ...NIC] : ['unshare', '--net', binary, ...args];
    const [setpriv, ...words] = [...DIES_WITH_US, ...command, ...MONITOR, '-S'];
    const env = { ...process.env, LD_PRELOAD: options.preload ?? process.env['LD_PRELOAD'] };
    const child = spawn(setpriv, words, { env, stdio: ['ignore', 'pipe', 'inherit', 'pipe'] });
    this.pid = child.pid!;
    child.stdout?.pipe(process.stderr);
    this.qmp = new QmpClient(child.stdio[3] as Duplex);
    this.kill = () => void child.kill('SIGKILL');
    t.teardown(
      remember(() => {
        this.kill();
        this.qmp.close();
        server.close();
        rmSync(this.ramPath, { force: true });
      }),
    );
  }

  async boot(): Promise<void> {
    await this.qmp.execute('cont');
    await (await this.port).next();
    // Input must reach a port that was just opened, although no monitor command has woken QEMU since.
    await this.ask('nap');
  }

  async ask(command: string): Promise<string> {
    const timer = setTimeout(() => void this.reportSilence(command).catch(console.error), SILENCE_MS);
    return (await this.port).ask(command).finally(() => clearTimeout(timer));
  }

  /** Lets the log of a run that is out of time tell a guest that hangs from a test bed that does. */
  private async reportSilence(command: string): Promise<void> {
    console.error(`${this.ramPath} does not answer "${command}"`);
    for (const subject of ['status', 'registers -a', 'lapic 0', 'lapic 1'])
      console.error(await this.qmp.execute('human-monitor-command', { 'command-line': `info ${subject}` }));
  }

  /** `sinceMs`: when the state that was loaded was current, by the host's monotonic clock. */
  async resume(sinceMs?: number): Promise<void> {
    const since = sinceMs === undefined ? {} : { since: Math.round(sinceMs * 1e6) };
    await Promise.all([this.qmp.execute('falcon-advance-clock', since), this.qmp.execute('cont')]);
  }

  async collect(): Promise<number[]> {
    await this.qmp.execute('falcon-dirty-collect', { path: this.dirtyPath });
    return pagesOfRuns(readFileSync(this.dirtyPath));
  }

  /** One of KVM's statistics; those of vCPUs are summed. */
  async statistic(target: 'vm' | 'vcpu', name: string): Promise<number> {
    const providers = [{ provider: 'kvm', names: [name] }];
    const results = (await this.qmp.execute('query-stats', { target, providers })) as {
      stats: { value: number }[];
    }[];
    const values = results.flatMap(({ stats }) => stats);
    if (values.length === 0) throw new Error(`KVM has no statistic ${name}`);
    return values.reduce((sum, { value }) => sum + value, 0);
  }
}
