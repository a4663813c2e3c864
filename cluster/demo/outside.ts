/**
 * What a guest finds outside when it opens connections itself: a web server, DNS, NTP and DHCP. They run beside the client, which
 * asks the guest by HTTP to use them and judges what it answers.
 */
import { spawn } from 'node:child_process';
import { createHash, randomBytes, randomInt } from 'node:crypto';
import { createSocket, type RemoteInfo } from 'node:dgram';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { networkInterfaces, tmpdir } from 'node:os';
import { join } from 'node:path';

import { sleep } from '../../src/lib/time.js';

/** A download takes some seconds, so that primaries die in the middle of it. */
const pieceBytes = 16 << 10;
const piecePauseMs = 50;
const piecesMin = 20;
const piecesMax = 160;

const dnsPort = 53;
const ntpPort = 123;
const answerFlags = 0x8400;
const typeA = 1;
const headerBytes = 12;
const ntpBytes = 48;
/** Seconds from 1900, where NTP begins, to 1970. */
const ntpEpochS = 2_208_988_800;

/** Serves one download after the other, each drawn anew. */
export class Downloads {
  private readonly server: Server;
  /** By path: the digest of what was sent. */
  private readonly digests = new Map<string, string>();

  private constructor(opened: () => void) {
    this.server = createServer((request, response) => {
      opened();
      const hash = createHash('sha256');
      const send = async (): Promise<void> => {
        for (let pieces = randomInt(piecesMin, piecesMax); pieces > 0; pieces--) {
          const piece = randomBytes(pieceBytes);
          hash.update(piece);
          response.write(piece);
          await sleep(piecePauseMs);
        }
        this.digests.set(request.url ?? '', hash.digest('hex'));
        response.end();
      };
      response.on('error', () => undefined);
      void send();
    });
  }

  static async begin(opened: () => void): Promise<Downloads> {
    const downloads = new Downloads(opened);
    await new Promise<void>((resolve) => downloads.server.listen(0, resolve));
    return downloads;
  }

  get port(): number {
    return (this.server.address() as AddressInfo).port;
  }

  /** The digest of what was served at the path; once. */
  take(path: string): string | undefined {
    const digest = this.digests.get(path);
    this.digests.delete(path);
    return digest;
  }
}

/** The address that a name stands for: the DNS server knows all names that end in a number. */
export function addressOf(number: number): string {
  return [10, (number >> 16) & 0xff, (number >> 8) & 0xff, number & 0xff].join('.');
}

/** Answers one question. null: that is none. RFC 1035. */
export function dnsReply(query: Uint8Array): Uint8Array | null {
  const labels: string[] = [];
  let at = headerBytes;
  for (let length = query[at] ?? 0; length > 0 && at + length < query.length; length = query[at] ?? 0) {
    labels.push(Buffer.from(query.subarray(at + 1, at + 1 + length)).toString('latin1'));
    at += 1 + length;
  }
  const end = at + 5;
  const number = /^n(\d+)$/.exec(labels[0] ?? '')?.[1];
  if (number === undefined || query.length < end) return null;
  const isA = ((query[at + 1] ?? 0) << 8) + (query[at + 2] ?? 0) === typeA;
  const header = Buffer.from(query.subarray(0, headerBytes));
  header.writeUInt16BE(answerFlags, 2);
  header.writeUInt16BE(1, 4);
  header.writeUInt16BE(isA ? 1 : 0, 6);
  header.writeUInt32BE(0, 8);
  // The name by a pointer to the question, type A, class IN, 60 s, 4 bytes.
  const record = [0xc0, headerBytes, 0, typeA, 0, 1, 0, 0, 0, 60, 0, 4];
  const address = addressOf(Number(number)).split('.').map(Number);
  return Buffer.concat([
    header,
    query.subarray(headerBytes, end),
    Buffer.from(isA ? [...record, ...address] : []),
  ]);
}

/** The reply of a server with a perfect clock. null: that is no question. RFC 5905, section 7.3. */
export function ntpReply(query: Uint8Array, nowMs: number): Uint8Array | null {
  if (query.length < ntpBytes) return null;
  const reply = Buffer.alloc(ntpBytes);
  reply[0] = 0x24; // version 4, server
  reply[1] = 1; // stratum
  reply[2] = query[2] ?? 0;
  reply[3] = 0xec; // precision of 2^-20 s
  reply.write('LOCL', 12, 'latin1');
  const time = (at: number): void => {
    reply.writeUInt32BE(Math.floor(nowMs / 1000) + ntpEpochS, at);
    reply.writeUInt32BE(Math.floor(((nowMs % 1000) / 1000) * 2 ** 32), at + 4);
  };
  reply.set(query.subarray(40, 48), 24);
  for (const at of [16, 32, 40]) time(at);
  return reply;
}

/** Serves datagrams until the process ends. */
export async function serveDatagrams(
  port: number,
  reply: (query: Uint8Array) => Uint8Array | null,
): Promise<void> {
  const socket = createSocket('udp4');
  socket.on('message', (query: Buffer, from: RemoteInfo) => {
    const answer = reply(query);
    if (answer !== null) socket.send(answer, from.port, from.address);
  });
  await new Promise<void>((resolve, reject) => {
    socket.once('error', reject);
    socket.bind(port, resolve);
  });
}

export async function serveNames(): Promise<void> {
  await serveDatagrams(dnsPort, dnsReply);
  await serveDatagrams(ntpPort, (query) => ntpReply(query, Date.now()));
}

/** busybox' DHCP server for some addresses of the client's network. Returns what ends it. */
export function serveLeases(): () => void {
  const [device, address] = ownNetwork();
  const network = address.slice(0, address.lastIndexOf('.'));
  const folder = mkdtempSync(join(tmpdir(), 'falcon-demo-dhcp-'));
  const lines = [
    `interface ${device}`,
    `start ${network}.200`,
    `end ${network}.220`,
    `lease_file ${join(folder, 'leases')}`,
    `pidfile ${join(folder, 'pid')}`,
    'option subnet 255.255.255.0',
  ];
  writeFileSync(join(folder, 'conf'), `${lines.join('\n')}\n`);
  writeFileSync(join(folder, 'leases'), '');
  const child = spawn('busybox', ['udhcpd', '-f', join(folder, 'conf')], { stdio: 'ignore' });
  child.once('error', (error) => process.stderr.write(`client: udhcpd: ${error.message}\n`));
  return () => {
    // By SIGTERM it would write its leases once more.
    child.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true });
  };
}

function ownNetwork(): [device: string, address: string] {
  for (const [device, addresses = []] of Object.entries(networkInterfaces()))
    for (const { family, internal, address } of addresses)
      if (family === 'IPv4' && !internal) return [device, address];
  throw new Error('the client has no network');
}
