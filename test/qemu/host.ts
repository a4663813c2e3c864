// The adapter that falcond uses, on the rings and the tap of a replica of its own.
import { randomInt } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { loadNative } from '../../src/adapters/addon/native.js';
import { whyUnconfined } from '../../src/adapters/qemu/confinement.js';
import { guestUser } from '../../src/adapters/qemu/guest-user.js';
import { oneEmulated } from '../../src/adapters/qemu/qemu-arguments.js';
import { QemuGuest, type QemuOptions } from '../../src/adapters/qemu/qemu.js';
import { bounds } from '../../src/lib/bounds.js';
import type { GuestCallbacks } from '../../src/ports/guest.js';
import { temporaryDirectory } from '../support/directory.js';
import { qemuBinary } from './lab.js';
import { guestImage } from './redis-guest.js';
import { remember } from './remains.js';
import { pagesOfRuns } from './tiny.js';

export const READY_MS = 120_000;

export interface Test {
  teardown(handler: () => void | Promise<void>): void;
}

let hosts = 0;

/** One replica's rings and tap, and the guest on them. */
export class Host implements GuestCallbacks {
  readonly directory: string;
  readonly guest: QemuGuest;
  readonly happened: string[] = [];
  readonly dirtyPath: string;
  readonly statePath: string;
  private readonly replica;

  constructor(t: Test, options: Partial<QemuOptions> = {}) {
    const number = hosts++;
    this.directory = temporaryDirectory(t);
    this.dirtyPath = join(this.directory, 'dirty');
    this.statePath = join(this.directory, 'state');
    const vmSocket = join(this.directory, 'vm.sock');
    const ramDirectory = join(this.directory, 'memory');
    mkdirSync(join(this.directory, 'wal'));
    this.replica = new (loadNative().Replica)({
      self: 0,
      promisedView: 0,
      members: 1,
      force: false,
      logBytes: 1 << 24,
      logEntries: bounds.logEntriesMax,
      ringBytes: 1 << 22,
      inflightEntries: bounds.inflightEntriesMax,
      heartbeatNs: 10_000_000,
      leaseNs: 100_000_000,
      deciderStallNs: 1_000_000_000,
      keepUnproposed: false,
      hashSeed: randomInt(1, 2 ** 48 - 1),
      vmMac: Uint8Array.from([0x52, 0x54, 0, 0xfa, 0x1c, 1]),
      vmAddress: Uint8Array.from([10, 77, 1, 10]),
      cluster: `adapter-${process.pid}`,
      walDirectory: join(this.directory, 'wal'),
      walSalt: 1,
      segmentBytes: 1 << 24,
      retainBytes: 1 << 26,
      fabric: 'shm',
      fabricAddress: '',
      fabricEncrypts: true,
      shmDirectory: join(this.directory, 'shm'),
      shmName: 'n1',
      vm: true,
      builtin: false,
      vmSocket,
      taps: [`fq${process.pid % 1_000_000}-${number}`],
      mtu: 0,
      busy: false,
      spinNs: 0,
      realtime: false,
      verbs: null,
      outputQueueBytes: 4096,
      outputCompareEvery: 16,
      outputCheckNs: 1e9,
      outputWaitNs: 1e9,
      outputMasks: [],
      synchronised: false,
    });
    this.replica.start(() => undefined);
    this.guest = new QemuGuest({
      ...oneEmulated,
      disks: [],
      ready: 'service',
      readyAfterMs: 0,
      binary: qemuBinary(),
      isConfined: whyUnconfined(qemuBinary()) === null,
      ...guestImage(),
      macs: ['52:54:00:fa:1c:01'],
      mtu: 1500,
      address: '10.77.1.10/24',
      tapFds: this.replica.tapFds(),
      vmSocket,
      qmpSocket: join(this.directory, 'qmp.sock'),
      directory: this.directory,
      ramDirectory,
      ramName: 'n1',
      user: guestUser(this.directory),
      warn: (text) => this.happened.push(text),
      ...options,
    });
    const killed = remember(() => this.kill());
    t.teardown(async () => {
      await this.guest.stop();
      killed();
      this.replica.close();
    });
  }

  onEmpty = (): void => {
    this.happened.push('empty');
    this.replica.expectVm();
  };

  onReady = (): void => {
    this.happened.push('ready');
  };

  onExit = (reason: string): void => {
    this.happened.push(reason);
  };

  kill(): void {
    const { pid } = this.guest;
    if (pid !== null) process.kill(pid, 'SIGKILL');
  }

  /** The console's log so far. */
  console(): string {
    return readFileSync(join(this.directory, 'console.log'), 'latin1');
  }

  memories(): string[] {
    return readdirSync(join(this.directory, 'memory'));
  }

  /** The guest's memory. */
  get ram(): string {
    if (this.guest.ramPath === null) throw new Error('no guest');
    return this.guest.ramPath;
  }

  async dirty(): Promise<number[]> {
    const { pages } = await this.guest.dirtyCollect(this.dirtyPath);
    const set = pagesOfRuns(readFileSync(this.dirtyPath));
    if (pages !== set.length) throw new Error(`${pages} pages, ${set.length} bits`);
    return set;
  }
}
