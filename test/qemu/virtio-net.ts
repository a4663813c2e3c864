// A minimal legacy virtio-net driver: one large buffer per frame, no interrupts.
import type { Machine } from './machine.js';

const SLOT = 4;
const PCI_DEVICE = 0x80000000 + (SLOT << 11);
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
const DEVICE_WRITES = 2;
const BUFFER_BYTES = 0x12000;
const HEADER_BYTES = 12;
const [RX, TX] = [0, 1] as const;
type Queue = typeof RX | typeof TX;

export const features = {
  csum: 1 << 0,
  guestCsum: 1 << 1,
  guestTso4: 1 << 7,
  guestTso6: 1 << 8,
  hostTso4: 1 << 11,
  hostTso6: 1 << 12,
  mergeableBuffers: 1 << 15,
} as const;

export interface Header {
  readonly flags: number;
  readonly gsoType: number;
  readonly gsoSize: number;
  readonly csumStart: number;
  readonly csumOffset: number;
}

export interface Packet {
  readonly header: Header;
  readonly frame: Buffer;
}

export const noOffload: Header = { flags: 0, gsoType: 0, gsoSize: 0, csumStart: 0, csumOffset: 0 };

const ringOf = (queue: number): number => 0x100000 + queue * 0x10000;
const bufferOf = (queue: number, index: number): number => (1 + queue) * 0x1400000 + index * BUFFER_BYTES;

/** Each queue takes at most 256 buffers in its life. */
export class VirtioNet {
  private readonly machine: Machine;
  private readonly posted: [number, number] = [0, 0];
  private seen = 0;
  /** The device sets it, and with it the layout of a ring. It differs between builds of QEMU. */
  private readonly queueSize: [number, number] = [0, 0];

  private constructor(machine: Machine) {
    this.machine = machine;
  }

  /** Accepts the offered ones among `wanted`. */
  static async start(machine: Machine, wanted: number): Promise<VirtioNet> {
    const nic = new VirtioNet(machine);
    for (const [register, value] of [
      [0x10, IO],
      [0x04, 0x05],
    ] as const) {
      await machine.qtestCommand(`outl 0xcf8 ${PCI_DEVICE + register}`);
      await machine.qtestCommand(`outl 0xcfc ${value}`);
    }
    await nic.out('b', REG.status, DRIVER);
    await nic.out('l', REG.accepted, (await nic.offered()) & (wanted | features.mergeableBuffers));
    for (const queue of [RX, TX]) {
      await nic.out('w', REG.queueSelect, queue);
      nic.queueSize[queue] = Number(await machine.qtestCommand(`inw ${IO + REG.queueSize}`));
      await nic.out('l', REG.queuePage, ringOf(queue) / PAGE_BYTES);
    }
    await nic.out('b', REG.status, DRIVER | DRIVER_OK);
    return nic;
  }

  async reset(): Promise<void> {
    await this.out('b', REG.status, 0);
  }

  /** As a guest's ACPI code does, but without a reset first. */
  async eject(): Promise<void> {
    await this.machine.qtestCommand(`outl ${ACPI_EJECT} ${1 << SLOT}`);
  }

  async offered(): Promise<number> {
    return Number(await this.machine.qtestCommand(`inl ${IO + REG.offered}`));
  }

  async send({ header, frame }: Packet): Promise<void> {
    const bytes = Buffer.concat([Buffer.alloc(HEADER_BYTES), frame]);
    bytes.set([header.flags, header.gsoType]);
    bytes.writeUInt16LE(header.gsoSize, 4);
    bytes.writeUInt16LE(header.csumStart, 6);
    bytes.writeUInt16LE(header.csumOffset, 8);
    await this.write(bufferOf(TX, this.posted[TX]), bytes);
    await this.post(TX, bytes.length, 0);
  }

  async addReceiveBuffers(count: number): Promise<void> {
    for (let i = 0; i < count; i++) await this.post(RX, BUFFER_BYTES, DEVICE_WRITES);
  }

  /** What has arrived since the last call. */
  async received(): Promise<Packet[]> {
    const packets: Packet[] = [];
    const used = (await this.read(this.usedRing(RX) + 2, 2)).readUInt16LE();
    for (; this.seen < used; this.seen++) {
      const entry = await this.read(this.usedRing(RX) + 4 + this.seen * 8, 8);
      const bytes = await this.read(bufferOf(RX, entry.readUInt32LE(0)), entry.readUInt32LE(4));
      const header = {
        flags: bytes.readUInt8(0),
        gsoType: bytes.readUInt8(1),
        gsoSize: bytes.readUInt16LE(4),
        csumStart: bytes.readUInt16LE(6),
        csumOffset: bytes.readUInt16LE(8),
      };
      packets.push({ header, frame: bytes.subarray(HEADER_BYTES) });
    }
    return packets;
  }

  private availableRing(queue: Queue): number {
    return ringOf(queue) + this.queueSize[queue] * DESCRIPTOR_BYTES;
  }

  private usedRing(queue: Queue): number {
    const availableEnd = this.availableRing(queue) + 6 + this.queueSize[queue] * 2;
    return Math.ceil(availableEnd / PAGE_BYTES) * PAGE_BYTES;
  }

  private async post(queue: Queue, length: number, flags: number): Promise<void> {
    const index = this.posted[queue]++;
    const descriptor = Buffer.alloc(DESCRIPTOR_BYTES);
    descriptor.writeUInt32LE(bufferOf(queue, index), 0);
    descriptor.writeUInt32LE(length, 8);
    descriptor.writeUInt16LE(flags, 12);
    await this.write(ringOf(queue) + index * DESCRIPTOR_BYTES, descriptor);
    await this.machine.qtestCommand(`writew ${this.availableRing(queue) + 4 + index * 2} ${index}`);
    await this.machine.qtestCommand(`writew ${this.availableRing(queue) + 2} ${index + 1}`);
    await this.out('w', REG.notify, queue);
  }

  private async out(width: 'b' | 'w' | 'l', register: number, value: number): Promise<void> {
    await this.machine.qtestCommand(`out${width} ${IO + register} ${value}`);
  }

  private async write(address: number, bytes: Buffer): Promise<void> {
    await this.machine.qtestCommand(`b64write ${address} ${bytes.length} ${bytes.toString('base64')}`);
  }

  private async read(address: number, count: number): Promise<Buffer> {
    return Buffer.from(await this.machine.qtestCommand(`b64read ${address} ${count}`), 'base64');
  }
}
