/**
 * Asks a guest for its IPv4 addresses on its own tap. A frame that is written there reaches only the guest, so no other machine sees
 * the questions, and none can answer them. They are ARP probes (RFC 5227), which change no neighbour table.
 */
import { closeSync, readSync, writeSync } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { errnoOf } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { says } from '../../lib/processes.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { loadNative, withNativeErrors } from '../addon/native.js';

export interface GuestTap {
  readonly name: string;
  /** The tap's own, to which the guest replies. */
  readonly mac: string;
}

const etherTypes = { arp: 0x0806, ipv4: 0x0800 } as const;
/** Offsets in an Ethernet frame. */
const at = {
  source: 6,
  type: 12,
  ipSource: 26,
  operation: 20,
  senderMac: 22,
  sender: 28,
  target: 38,
} as const;
const arpBytes = 42;
const arpReply = 2;

/** null: this host has no such tap. libvirt gives a tap the MAC of its NIC with another first byte. */
export function findGuestTap(name: string, guestMac: string): GuestTap | null {
  const shown = says('ip', '-json', 'link', 'show', 'dev', name, 'type', 'tun');
  const [link] = JSON.parse(shown ?? '[]') as readonly { readonly address?: string }[];
  return link?.address?.slice(2) === guestMac.slice(2) ? { name, mac: link.address } : null;
}

const macBytes = (mac: string): Buffer => Buffer.from(mac.replaceAll(':', ''), 'hex');

function probeFor(address: string, { mac }: GuestTap): Buffer {
  const frame = Buffer.alloc(60).fill(0xff, 0, at.source);
  frame.set(macBytes(mac), at.source);
  frame.writeUInt16BE(etherTypes.arp, at.type);
  // Ethernet, IPv4, the lengths of their addresses, and a request.
  frame.set([0, 1, 8, 0, 6, 4, 0, 1], at.type + 2);
  frame.set(macBytes(mac), at.senderMac);
  frame.set(address.split('.').map(Number), at.target);
  return frame;
}

function* framesOf(socket: number): Generator<Buffer> {
  for (let left = bounds.guestProbeBatch; left > 0; left--) {
    const frame = Buffer.alloc(arpBytes);
    const bytes = unlessBusy(() => readSync(socket, frame));
    if (bytes === null) return;
    if (bytes === arpBytes) yield frame;
  }
}

/** null: the socket is empty, the tap's queue is full, or the tap is down. */
function unlessBusy(call: () => number): number | null {
  try {
    return call();
  } catch (error) {
    if (['EAGAIN', 'ENOBUFS', 'ENETDOWN', 'ENXIO'].includes(errnoOf(error) ?? '')) return null;
    throw error;
  }
}

export interface Search {
  /** The likeliest first. */
  readonly candidates: readonly string[];
  /** Whether an address that the guest sends from becomes a candidate. A router also sends from those of others. */
  readonly learns: ((address: string) => boolean) | null;
  readonly limitMs: number;
}

/** The first candidate for which the guest answers; null: there was none in time. Errors: TAP_OPEN. */
export async function askGuest(
  tap: GuestTap,
  { candidates, learns, limitMs }: Search,
): Promise<string | null> {
  const sockets: number[] = [];
  const open = (etherType: number): number => {
    sockets.push(withNativeErrors(() => loadNative().openPacketSocket(tap.name, etherType)));
    return sockets.at(-1)!;
  };
  const addressAt = (frame: Buffer, offset: number): string => frame.subarray(offset, offset + 4).join('.');
  using _ = onExit(() => {
    for (const socket of sockets) closeSync(socket);
  });
  // Each has its own buffer, so a busy guest's traffic displaces no reply.
  const [arp, ipv4] = [open(etherTypes.arp), learns === null ? null : open(etherTypes.ipv4)];
  const known = new Set(candidates);
  let queue: string[] = [];
  let repeatAt = 0;
  const learn = (address: string): void => {
    if (learns?.(address) !== true) return;
    known.add(address);
    if (!queue.slice(0, bounds.guestProbeBatch).includes(address)) queue.unshift(address);
  };
  for (const end = monotonicMs() + limitMs; monotonicMs() < end;) {
    if (queue.length === 0 && monotonicMs() >= repeatAt)
      [queue, repeatAt] = [[...known], monotonicMs() + bounds.guestProbeRepeatMs];
    for (const address of queue.splice(0, bounds.guestProbeBatch))
      unlessBusy(() => writeSync(arp, probeFor(address, tap)));
    await sleep(bounds.pollMs);
    for (const frame of framesOf(arp)) {
      const sender = addressAt(frame, at.sender);
      const isForTap = frame.subarray(0, at.source).equals(macBytes(tap.mac));
      if (frame.readUInt16BE(at.operation) === arpReply && isForTap && known.has(sender)) return sender;
      learn(sender);
    }
    for (const frame of ipv4 === null ? [] : framesOf(ipv4)) learn(addressAt(frame, at.ipSource));
  }
  return null;
}
