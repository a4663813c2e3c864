// TCP frames built field by field, to compare the offloads with.
import { noOffload, type Packet } from './virtio-net.js';

export const tcpFlags = { fin: 0x01, psh: 0x08, ack: 0x10, cwr: 0x80 } as const;

export interface Segment {
  readonly ipv6?: boolean;
  readonly vlan?: boolean;
  /** Of the IPv4 header. */
  readonly id?: number;
  /** The client's. */
  readonly port?: number;
  /** From the server to the client. */
  readonly reply?: boolean;
  readonly seq: number;
  readonly flags?: number;
  readonly window?: number;
  readonly bytes: number;
}

const TCP = 6;
const TCP_BYTES = 32;
const CHECKSUM_AT = 16;

export function sumOf(bytes: Buffer, start = 0): number {
  let sum = start;
  for (const [at, byte] of bytes.entries()) sum += at % 2 === 0 ? byte << 8 : byte;
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
  return sum;
}

function ipHeader({ ipv6 = false, id = 0, reply = false }: Segment, tcpBytes: number): Buffer {
  const [from, to] = reply ? ['02', '01'] : ['01', '02'];
  if (ipv6) {
    const address = 'fd00'.padEnd(30, '0');
    const header = Buffer.from(`6000000000000640${address}${from}${address}${to}`, 'hex');
    header.writeUInt16BE(tcpBytes, 4);
    return header;
  }
  const header = Buffer.from(`4500000000004000400600000a0000${from}0a0000${to}`, 'hex');
  header.writeUInt16BE(header.length + tcpBytes, 2);
  header.writeUInt16BE(id & 0xffff, 4);
  header.writeUInt16BE(sumOf(header) ^ 0xffff, 10);
  return header;
}

/** The frame as a guest and its NIC exchange it: the checksum covers only the pseudo-header. `mss` 0: it is not cut. */
export function offloaded(segment: Segment, mss: number): Packet {
  const { ipv6 = false, vlan = false, seq, flags = tcpFlags.ack, window = 500, bytes } = segment;
  const link = Buffer.from(
    `525400123456020000000001${vlan ? '81000007' : ''}${ipv6 ? '86dd' : '0800'}`,
    'hex',
  );
  const tcp = Buffer.alloc(TCP_BYTES + bytes);
  tcp.write('9c400050000000000000002a80000000000000000101080a0000000100000002', 'hex');
  if (segment.port !== undefined) tcp.writeUInt16BE(segment.port, 0);
  if (segment.reply === true) tcp.subarray(0, 4).swap32().swap16();
  tcp.writeUInt32BE(seq >>> 0, 4);
  tcp.writeUInt8(flags, 13);
  tcp.writeUInt16BE(window, 14);
  for (let i = 0; i < bytes; i++) tcp[TCP_BYTES + i] = ((seq + i) >>> 0) % 251;
  const ip = ipHeader(segment, tcp.length);
  tcp.writeUInt16BE(sumOf(ip.subarray(ipv6 ? 8 : 12), TCP + tcp.length), CHECKSUM_AT);
  const gso = mss === 0 ? {} : { gsoType: ipv6 ? 4 : 1, gsoSize: mss };
  return {
    header: { ...noOffload, ...gso, flags: 1, csumStart: link.length + ip.length, csumOffset: CHECKSUM_AT },
    frame: Buffer.concat([link, ip, tcp]),
  };
}

export function onWire(segment: Segment): Buffer {
  const { header, frame } = offloaded(segment, 0);
  const checksum = sumOf(frame.subarray(header.csumStart)) ^ 0xffff;
  frame.writeUInt16BE(checksum === 0 ? 0xffff : checksum, header.csumStart + CHECKSUM_AT);
  return frame;
}

/** The frames that carry the segment's bytes, `mss` at a time. */
export function cut(segment: Segment, mss: number): Buffer[] {
  const { id = 0, seq, bytes, flags = tcpFlags.ack } = segment;
  const count = Math.ceil(bytes / mss);
  return Array.from({ length: count }, (_, index) => {
    const dropped = (index > 0 ? tcpFlags.cwr : 0) | (index < count - 1 ? tcpFlags.fin | tcpFlags.psh : 0);
    const offset = index * mss;
    return onWire({
      ...segment,
      id: id + index,
      seq: seq + offset,
      flags: flags & ~dropped,
      bytes: Math.min(mss, bytes - offset),
    });
  });
}
