// Drives test/qemu/smp-guest.S under KVM, with a stream of audited checkpoints.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { startAudit } from '../qemu/audit.js';
import type { Test } from '../qemu/host.js';
import { until } from '../qemu/lines.js';
import { type Checkpoint, type Request, Stream } from '../qemu/stream.js';
import { PAGE_BYTES, Tiny, type TinyOptions } from '../qemu/tiny.js';

// As in smp-guest.S.
const MAILBOXES_AT = 0x9000;
const COUNTERS_AT = 0xa000;
const counters = ['starts', 'ticks', 'ipis', 'smis', 'rounds', 'sweeps'] as const;
const routines = [
  'nothing',
  'send',
  'halt',
  'halt_cli',
  'sweep',
  'smis',
  'stay_in_smm',
  'restarts',
  'remap',
  'synic',
  'copy_mmio',
] as const;

export type Counter = (typeof counters)[number];
export type Routine = (typeof routines)[number];

/** Arguments of `send`. */
export const ipi = { fixed: 0x4050, smi: 0x4200, nmi: 0x4400, init: 0x4500, startup: 0x46f0 } as const;

const CAPACITY_PAGES = 1024;
const PATIENCE_MS = 5_000;
const MACHINE = ['-smp', '2', '-cpu', 'qemu64,x2apic=on', '-no-reboot'];

export class SmpGuest extends Tiny {
  constructor(t: Test, options: TinyOptions = {}) {
    const more = [...MACHINE, ...(options.more ?? [])];
    super(t, { accelerator: 'kvm', guest: 'smp-guest.S', ...options, more });
    this.process.stderr?.on('data', (text: string) => process.stderr.write(text));
  }

  count(counter: Counter): number {
    return this.read(COUNTERS_AT + 4 * counters.indexOf(counter), 4).readUInt32LE();
  }

  reaches(counter: Counter, value: number): Promise<void> {
    return until(`${counter} reach ${value}`, async () => this.count(counter) >= value, PATIENCE_MS);
  }

  advances(counter: Counter): Promise<void> {
    return this.reaches(counter, this.count(counter) + 2);
  }

  /** Returns once the vCPU has begun it. */
  async order(vcpu: 0 | 1, routine: Routine, argument: number = 0): Promise<void> {
    const at = MAILBOXES_AT + 16 * vcpu;
    this.write(at + 4, new Uint8Array(Uint32Array.of(argument).buffer));
    this.write(at, Buffer.of(routines.indexOf(routine) + 1));
    await until(`vCPU ${vcpu} begins ${routine}`, async () => this.read(at, 1)[0] === 0, PATIENCE_MS);
  }

  /** Returns once the vCPU has finished it. */
  async run(vcpu: 0 | 1, routine: Routine, argument: number = 0): Promise<void> {
    await this.order(vcpu, routine, argument);
    await this.order(vcpu, 'nothing');
  }
}

export class SmpPrimary extends SmpGuest {
  readonly stream: Stream;
  /** What the checkpoints add up to. */
  private readonly mirror = new Map<number, Buffer>();

  private constructor(t: Test, stream: Stream, options: TinyOptions) {
    const more = ['-netdev', `tap,id=n0,${stream.tap}`, ...(options.more ?? [])];
    super(t, { ...options, ownNetwork: true, more });
    this.stream = stream;
  }

  /** Both vCPUs wait for orders, and the audit has its baseline. `peer`: the binary of peer.c. */
  static async start(t: Test, peer: string, options: TinyOptions = {}): Promise<SmpPrimary> {
    const guest = new SmpPrimary(t, await Stream.start(t, peer, CAPACITY_PAGES), options);
    await guest.qmp.execute('falcon-dirty-start');
    await guest.stream.number(1);
    await guest.qmp.execute('cont');
    await guest.run(0, 'send', ipi.init);
    await guest.run(0, 'send', ipi.startup);
    await guest.reaches('starts', 2);
    await startAudit(guest.qmp);
    await guest.checkpoint();
    return guest;
  }

  async checkpoint(request: Request = {}): Promise<Checkpoint> {
    const checkpoint = await this.stream.take(request);
    if (checkpoint.status !== 'taken') throw new Error(`checkpoint: ${checkpoint.status}`);
    for (const [page, bytes] of checkpoint.pages) this.mirror.set(page, bytes);
    return checkpoint;
  }

  /** Stops this guest, and returns one that runs on from the last checkpoint. */
  async failOver(t: Test): Promise<SmpGuest> {
    await this.qmp.execute('stop');
    const backup = new SmpGuest(t);
    const path = join(backup.directory, 'state');
    await backup.status();
    for (const [page, bytes] of this.mirror) backup.write(page * PAGE_BYTES, bytes);
    writeFileSync(path, this.stream.devices);
    await backup.qmp.execute('falcon-load-state', { path });
    await backup.qmp.execute('falcon-advance-clock');
    await backup.qmp.execute('cont');
    return backup;
  }
}
