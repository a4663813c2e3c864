/**
 * The TCP entries of the kernel's connection tracking, over ctnetlink. The numbers are those of
 * linux/netfilter/nfnetlink_conntrack.h and nf_conntrack_tcp.h.
 *
 * conntrack(8) cannot change an entry's window tracking, and the package would depend on it.
 */
import { readSync, writeSync } from 'node:fs';
import { constants } from 'node:os';
import { getSystemErrorName } from 'node:util';

import { addressText } from '../../lib/address-text.js';
import { readTrimmed } from '../../lib/optional-file.js';

const messageTypes = { error: 2, done: 3, update: 0x100, get: 0x101, delete: 0x102 } as const;
const messageFlags = { request: 0x1, acknowledge: 0x4, dump: 0x300 } as const;
const entryFields = { original: 1, reply: 2, protocolInfo: 4, timeout: 7, id: 12, zone: 18 } as const;
const tcpFields = { state: 1, originalFlags: 4, replyFlags: 5 } as const;
/** In a tuple, and in the protocol's information. */
const [addressesField, tcpField] = [1, 1];
const nested = 0x8000;
/** SYN_SENT, and SYN_SENT2 of a simultaneous open. */
const openingStates: readonly number[] = [1, 9];
const liberal = 0x08;

const netlinkHeaderBytes = 16;
/** With netfilter's header, which begins with the address family. */
const headerBytes = 20;
const datagramMaxBytes = 64 * 1024;

export interface TrackedConnection {
  /** Of both ends, before and after NAT. */
  readonly addresses: readonly string[];
  /** The host has seen a SYN, but no SYN-ACK. */
  readonly isOpening: boolean;
  /** A segment outside the tracked window counts as invalid. */
  readonly checksWindow: boolean;
  readonly timeoutSeconds: number;
  readonly family: number;
  /** The attributes that name the entry in a request. */
  readonly key: Buffer;
}

export function tracksConnections(): boolean {
  return Number(readTrimmed('/proc/sys/net/netfilter/nf_conntrack_count')) > 0;
}

/** Every method needs CAP_NET_ADMIN, and throws the kernel's error. An entry that has expired meanwhile is none. */
export class Conntrack {
  private readonly socket: number;
  private readonly buffer = Buffer.alloc(datagramMaxBytes);

  /** `socket`: for NETLINK_NETFILTER. It stays the caller's. */
  constructor(socket: number) {
    this.socket = socket;
  }

  /** Returns the IPv4 and IPv6 connections that have an end at one of the addresses. */
  connectionsOf(addresses: ReadonlySet<string>): TrackedConnection[] {
    const found: TrackedConnection[] = [];
    this.request(messageOf('get', 0, Buffer.alloc(0)), (message) => {
      const connection = parseEntry(message);
      if (connection?.addresses.some((address) => addresses.has(address))) found.push(connection);
    });
    return found;
  }

  remove({ family, key }: TrackedConnection): void {
    this.request(messageOf('delete', family, key));
  }

  /**
   * Stops the window check, as the kernel does for a connection that it picks up in the middle. The timeout
   * holds until the next packet; null: it stays.
   */
  forgetWindow({ family, key }: TrackedConnection, timeoutSeconds: number | null): void {
    const flagsAndMask = Buffer.of(liberal, liberal);
    const flags = [tcpFields.originalFlags, tcpFields.replyFlags].map((type) =>
      attribute(type, flagsAndMask),
    );
    const tcp = attribute(tcpField | nested, Buffer.concat(flags));
    const fields = [key, attribute(entryFields.protocolInfo | nested, tcp)];
    if (timeoutSeconds !== null) {
      const timeout = Buffer.alloc(4);
      timeout.writeUInt32BE(timeoutSeconds);
      fields.push(attribute(entryFields.timeout, timeout));
    }
    this.request(messageOf('update', family, Buffer.concat(fields)));
  }

  /** The kernel queues each reply within the previous system call, so no read has to wait. */
  private request(request: Buffer, take: (message: Buffer) => void = () => undefined): void {
    writeSync(this.socket, request);
    for (;;) {
      const datagram = this.buffer.subarray(0, readSync(this.socket, this.buffer));
      for (let at = 0; at < datagram.length; at += aligned(datagram.readUInt32LE(at))) {
        const message = datagram.subarray(at, at + datagram.readUInt32LE(at));
        const type = message.readUInt16LE(4);
        if (type === messageTypes.done || type === messageTypes.error) return requireSuccess(message);
        take(message);
      }
    }
  }
}

function requireSuccess(message: Buffer): void {
  const status = message.readInt32LE(netlinkHeaderBytes);
  if (status < 0 && status !== -constants.errno.ENOENT)
    throw new Error(`ctnetlink: ${getSystemErrorName(status)}`);
}

/** null: it is not TCP. */
function parseEntry(message: Buffer): TrackedConnection | null {
  const fields = attributesOf(message.subarray(headerBytes));
  const tcp = attributesOf(attributesOf(fields.get(entryFields.protocolInfo)).get(tcpField));
  const original = fields.get(entryFields.original);
  // Without a tuple, a request to delete would flush the whole table.
  if (tcp.size === 0 || original === undefined) return null;
  const names = [entryFields.zone, entryFields.id].flatMap((type) => {
    const value = fields.get(type);
    return value === undefined ? [] : [attribute(type, value)];
  });
  return {
    addresses: [original, fields.get(entryFields.reply)].flatMap((tuple) =>
      [...attributesOf(attributesOf(tuple).get(addressesField)).values()].map(addressText),
    ),
    isOpening: openingStates.includes(tcp.get(tcpFields.state)?.[0] ?? 0),
    checksWindow: [tcpFields.originalFlags, tcpFields.replyFlags].some(
      (type) => ((tcp.get(type)?.[0] ?? 0) & liberal) === 0,
    ),
    timeoutSeconds: fields.get(entryFields.timeout)?.readUInt32BE() ?? 0,
    family: message.readUInt8(netlinkHeaderBytes),
    key: Buffer.concat([attribute(entryFields.original | nested, original), ...names]),
  };
}

function attributesOf(bytes: Buffer = Buffer.alloc(0)): Map<number, Buffer> {
  const found = new Map<number, Buffer>();
  for (let at = 0; at < bytes.length; at += aligned(bytes.readUInt16LE(at)))
    found.set(bytes.readUInt16LE(at + 2) & ~nested, bytes.subarray(at + 4, at + bytes.readUInt16LE(at)));
  return found;
}

function attribute(type: number, value: Buffer): Buffer {
  const bytes = Buffer.alloc(aligned(4 + value.length));
  bytes.writeUInt16LE(4 + value.length);
  bytes.writeUInt16LE(type, 2);
  value.copy(bytes, 4);
  return bytes;
}

/** `family` 0: all. */
function messageOf(verb: 'get' | 'update' | 'delete', family: number, attributes: Buffer): Buffer {
  const header = Buffer.alloc(headerBytes);
  header.writeUInt32LE(headerBytes + attributes.length);
  header.writeUInt16LE(messageTypes[verb], 4);
  header.writeUInt16LE(messageFlags.request | messageFlags[verb === 'get' ? 'dump' : 'acknowledge'], 6);
  header.writeUInt8(family, netlinkHeaderBytes);
  return Buffer.concat([header, attributes]);
}

function aligned(bytes: number): number {
  return (bytes + 3) & ~3;
}
