// The transport of a legacy virtio PCI device, without interrupts.
import type { Machine } from './machine.js';

const PCI_CONFIG = 0x80000000;
const ACPI_EJECT = 0xae08;
const IO = 0xc000;
const REG = {
  offered: 0,
  accepted: 4,
  queuePage: 8,
  queueSize: 12,
  queueSelect: 14,
  notify: 16,
  status: 18,
} as const;
const DRIVER = 3;
const DRIVER_OK = 4;
const PAGE_BYTES = 4096;
const DESCRIPTOR_BYTES = 16;
const [CHAINED, DEVICE_WRITES] = [1, 2];

export interface Piece {
  readonly address: number;
  readonly bytes: number;
  readonly deviceWrites?: boolean;
}

const ringOf = (queue: number): number => 0x100000 + queue * 0x10000;

/** Each descriptor is used once. */
export class VirtioDevice {
  private readonly machine: Machine;
  private readonly slot: number;
  /** The device sets the size, and with it the layout of a ring. It differs between builds of QEMU. */
  private readonly queues: { size: number; descriptors: number; posted: number }[] = [];

  constructor(machine: Machine, slot: number) {
    this.machine = machine;
    this.slot = slot;
  }

  /** Accepts the offered features among `wanted`. */
  async open(wanted: number, queues: number): Promise<void> {
    for (const [register, value] of [
      [0x10, IO],
      [0x04, 0x05],
    ] as const) {
      await this.machine.qtestCommand(`outl 0xcf8 ${PCI_CONFIG + (this.slot << 11) + register}`);
      await this.machine.qtestCommand(`outl 0xcfc ${value}`);
    }
    await this.out('b', REG.status, DRIVER);
    await this.out('l', REG.accepted, (await this.offered()) & wanted);
    for (let queue = 0; queue < queues; queue++) {
      await this.out('w', REG.queueSelect, queue);
      const size = Number(await this.machine.qtestCommand(`inw ${IO + REG.queueSize}`));
      this.queues.push({ size, descriptors: 0, posted: 0 });
      await this.out('l', REG.queuePage, ringOf(queue) / PAGE_BYTES);
    }
    await this.out('b', REG.status, DRIVER | DRIVER_OK);
  }

  async reset(): Promise<void> {
    await this.out('b', REG.status, 0);
  }

  /** As a guest's ACPI code does, but without a reset first. */
  async eject(): Promise<void> {
    await this.machine.qtestCommand(`outl ${ACPI_EJECT} ${1 << this.slot}`);
  }

  async offered(): Promise<number> {
    return Number(await this.machine.qtestCommand(`inl ${IO + REG.offered}`));
  }

  async post(queue: number, pieces: readonly Piece[]): Promise<void> {
    const state = this.queues[queue]!;
    const head = state.descriptors;
    for (const [at, { address, bytes, deviceWrites }] of pieces.entries()) {
      const descriptor = Buffer.alloc(DESCRIPTOR_BYTES);
      descriptor.writeUInt32LE(address, 0);
      descriptor.writeUInt32LE(bytes, 8);
      descriptor.writeUInt16LE(
        (at < pieces.length - 1 ? CHAINED : 0) | (deviceWrites ? DEVICE_WRITES : 0),
        12,
      );
      descriptor.writeUInt16LE(++state.descriptors, 14);
      await this.write(ringOf(queue) + (head + at) * DESCRIPTOR_BYTES, descriptor);
    }
    await this.machine.qtestCommand(`writew ${this.availableRing(queue) + 4 + state.posted * 2} ${head}`);
    await this.machine.qtestCommand(`writew ${this.availableRing(queue) + 2} ${++state.posted}`);
    await this.out('w', REG.notify, queue);
  }

  /** How many requests the device has completed. */
  async used(queue: number): Promise<number> {
    return (await this.read(this.usedRing(queue) + 2, 2)).readUInt16LE();
  }

  async write(address: number, bytes: Buffer): Promise<void> {
    await this.machine.qtestCommand(`b64write ${address} ${bytes.length} ${bytes.toString('base64')}`);
  }

  protected async read(address: number, count: number): Promise<Buffer> {
    return Buffer.from(await this.machine.qtestCommand(`b64read ${address} ${count}`), 'base64');
  }

  private availableRing(queue: number): number {
    return ringOf(queue) + this.queues[queue]!.size * DESCRIPTOR_BYTES;
  }

  protected usedRing(queue: number): number {
    const availableEnd = this.availableRing(queue) + 6 + this.queues[queue]!.size * 2;
    return Math.ceil(availableEnd / PAGE_BYTES) * PAGE_BYTES;
  }

  private async out(width: 'b' | 'w' | 'l', register: number, value: number): Promise<void> {
    await this.machine.qtestCommand(`out${width} ${IO + register} ${value}`);
  }
}
