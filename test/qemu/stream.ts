// falcond's side of native/vm/rings/checkpoint_layout.h. peer.c owns the memory and the doorbells; this opens its memory file.
import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import { temporaryDirectory } from '../support/directory.js';
import type { Test } from './host.js';
import { RING_BYTES } from './lab.js';
import { until } from './lines.js';
import { Peer } from './peer.js';
import { PAGE_BYTES } from './tiny.js';

const TOTAL_BYTES_AT = 16;
const CHECKPOINT_AT = 1024;
const DEVICE_PAGE = 1n << 63n;
const ZERO_RANGE = 1n << 62n;
const ANSWER_MS = 60_000;
/** A request that waits so long is answered only if the guest is idle, stalled or stopped. */
export const FOREVER_US = 3_600_000_000;

/** Offset and size. */
const fields = {
  capacity: [0, 8],
  numbersOffset: [8, 8],
  pagesOffset: [16, 8],
  budget: [24, 8],
  stream: [64, 8],
  requested: [72, 8],
  waitUs: [80, 4],
  allDevices: [84, 4],
  largeFrames: [96, 8],
  pageLimit: [104, 8],
  holdDisks: [112, 8],
  keepWritable: [120, 8],
  completed: [128, 8],
  version: [136, 4],
  status: [140, 4],
  pages: [144, 8],
  deviceBytes: [152, 8],
  pauseNs: [160, 8],
  deliverHead: [168, 8],
  egressTail: [176, 8],
  pressure: [184, 8],
  unflushed: [192, 8],
  flushing: [208, 8],
  offer: [256, 8],
  directMac: [264, 8],
} as const;
export type Field = keyof typeof fields;
export const offsetOf = (field: Field): number => CHECKPOINT_AT + fields[field][0];

export const occasions = { output: 1, flush: 2 } as const;

const statuses = ['taken', 'not running', 'too large', 'failed'] as const;

export interface Checkpoint {
  readonly status: (typeof statuses)[number] | undefined;
  /** Of RAM and disks, by number. */
  readonly pages: ReadonlyMap<number, Buffer>;
  readonly devicePages: number;
  readonly ranges: readonly (readonly [first: number, count: number])[];
}

export interface Request {
  readonly waitUs?: number;
  readonly allDevices?: boolean;
  readonly keepWritable?: boolean;
}

export class Stream {
  readonly peer: Peer;
  /** Options of a tap netdev, for a QEMU in a network namespace of its own. */
  readonly tap: string;
  /** The state file that the device pages so far add up to. */
  devices = Buffer.alloc(0);
  private readonly memory: number;

  private constructor(peer: Peer, socket: string, memory: number) {
    this.peer = peer;
    this.tap = `script=no,downscript=no,vnet_hdr=off,falcon=${socket}`;
    this.memory = memory;
  }

  /** `binary`: of peer.c. `capacity`: of the staging area, in pages. */
  static async start(t: Test, binary: string, capacity: number): Promise<Stream> {
    const socket = join(temporaryDirectory(t), 'falcond.sock');
    const peer = await Peer.start({
      binary,
      namespace: null,
      socket,
      mode: 'ok',
      tap: 'none',
      capacity: RING_BYTES,
    });
    t.teardown(() => void peer.process.kill('SIGKILL'));
    const memory = openSync(await peer.memoryPath(), 'r+');
    t.teardown(() => closeSync(memory));

    const stream = new Stream(peer, socket, memory);
    const numbersOffset = fstatSync(memory).size;
    const pagesOffset = numbersOffset + Math.ceil((capacity * 8) / PAGE_BYTES) * PAGE_BYTES;
    const total = pagesOffset + capacity * PAGE_BYTES;
    ftruncateSync(memory, total);
    stream.write(TOTAL_BYTES_AT, 8, total);
    stream.set('capacity', capacity);
    stream.set('numbersOffset', numbersOffset);
    stream.set('pagesOffset', pagesOffset);
    return stream;
  }

  get(field: Field): number {
    const [at, size] = fields[field];
    return this.read(CHECKPOINT_AT + at, size).readUIntLE(0, Math.min(size, 6));
  }

  set(field: Field, value: number): void {
    const [at, size] = fields[field];
    this.write(CHECKPOINT_AT + at, size, value);
  }

  /** 0 ends the stream. */
  async number(stream: number): Promise<void> {
    this.set('stream', stream);
    await this.peer.ring();
  }

  async request({ waitUs = 0, allDevices = false, keepWritable = false }: Request = {}): Promise<void> {
    this.set('waitUs', waitUs);
    this.set('allDevices', Number(allDevices));
    this.set('keepWritable', Number(keepWritable));
    await this.peer.increment(offsetOf('requested'));
  }

  /** The checkpoint that QEMU takes by itself after `act`. */
  async offer(occasion: number, act: () => Promise<unknown>): Promise<Checkpoint> {
    const before = this.get('completed');
    this.set('waitUs', 0);
    this.set('offer', occasion);
    await act();
    await until('QEMU accepts the offer', async () => this.get('completed') === before + 1, ANSWER_MS);
    return this.answer();
  }

  get answered(): boolean {
    return this.get('completed') === this.get('requested');
  }

  async answer(): Promise<Checkpoint> {
    await until('QEMU answers the request', async () => this.answered, ANSWER_MS);
    const count = this.get('pages');
    const numbers = this.read(this.get('numbersOffset'), count * 8);
    const contents = this.read(this.get('pagesOffset'), count * PAGE_BYTES);
    const pages = new Map<number, Buffer>();
    const ranges: [number, number][] = [];
    const seen = new Set<bigint>();
    this.devices = Buffer.concat([this.devices], this.get('deviceBytes'));
    for (let i = 0; i < count; i++) {
      const number = numbers.readBigUInt64LE(i * 8);
      const page = contents.subarray(i * PAGE_BYTES, (i + 1) * PAGE_BYTES);
      if (seen.has(number)) throw new Error(`page ${number} is staged twice`);
      seen.add(number);
      if (number < ZERO_RANGE) pages.set(Number(number), page);
      else if (number < DEVICE_PAGE)
        ranges.push([Number(number - ZERO_RANGE), Number(page.readBigUInt64LE())]);
      else page.copy(this.devices, Number(number - DEVICE_PAGE) * PAGE_BYTES);
    }
    return {
      status: statuses[this.get('status')],
      pages,
      ranges,
      devicePages: count - pages.size - ranges.length,
    };
  }

  async take(request: Request = {}): Promise<Checkpoint> {
    await this.request(request);
    return this.answer();
  }

  private read(at: number, size: number): Buffer {
    const bytes = Buffer.alloc(size);
    readSync(this.memory, bytes, 0, size, at);
    return bytes;
  }

  private write(at: number, size: number, value: number): void {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64LE(BigInt(value));
    writeSync(this.memory, bytes, 0, size, at);
  }
}
