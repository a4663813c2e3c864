// A minimal legacy virtio-net driver: one large buffer per frame, no interrupts.
import type { Machine } from './machine.js';
import { VirtioDevice } from './virtio-device.js';

const SLOT = 4;
const BUFFER_BYTES = 0x12000;
const HEADER_BYTES = 12;
const [RX, TX] = [0, 1] as const;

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

const bufferOf = (queue: number, index: number): number => (1 + queue) * 0x1400000 + index * BUFFER_BYTES;

/** Each queue takes at most 256 buffers in its life. */
export class VirtioNet extends VirtioDevice {
  private readonly posted: [number, number] = [0, 0];
  private seen = 0;

  /** Accepts the offered ones among `wanted`. */
  static async start(machine: Machine, wanted: number): Promise<VirtioNet> {
    const nic = new VirtioNet(machine, SLOT);
    await nic.open(wanted | features.mergeableBuffers, 2);
    return nic;
  }

  async send({ header, frame }: Packet): Promise<void> {
    const bytes = Buffer.concat([Buffer.alloc(HEADER_BYTES), frame]);
    bytes.set([header.flags, header.gsoType]);
    bytes.writeUInt16LE(header.gsoSize, 4);
    bytes.writeUInt16LE(header.csumStart, 6);
    bytes.writeUInt16LE(header.csumOffset, 8);
    const address = bufferOf(TX, this.posted[TX]++);
    await this.write(address, bytes);
    await this.post(TX, [{ address, bytes: bytes.length }]);
  }

  async addReceiveBuffers(count: number): Promise<void> {
    for (let i = 0; i < count; i++)
      await this.post(RX, [
        { address: bufferOf(RX, this.posted[RX]++), bytes: BUFFER_BYTES, deviceWrites: true },
      ]);
  }

  /** What has arrived since the last call. */
  async received(): Promise<Packet[]> {
    const packets: Packet[] = [];
    const used = await this.used(RX);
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
}
