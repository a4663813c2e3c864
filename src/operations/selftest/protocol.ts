/** The datagrams to and from the test VM, as cluster/selftest/protocol.h has them. */
import { FalconError } from '../../lib/errors.js';

export const guestLimits = {
  cpus: 4,
  diskMiB: 128,
  keys: 2 ** 18,
  keysPerRead: 256,
} as const;

const kinds = ['status', 'write', 'read'] as const;

export const faultKinds = ['memory', 'registers', 'disk', 'interrupts', 'clock'] as const;

const perCpu = (name: string): string[] =>
  Array.from({ length: guestLimits.cpus }, (_, cpu) => `${name} on vCPU ${cpu}`);

export const interruptSources = ['disk interrupt', ...perCpu('timer interrupt'), ...perCpu('IPI')];

export interface Request {
  readonly id: number;
  readonly kind: (typeof kinds)[number];
  readonly seenClock: bigint;
  readonly key: number;
  readonly pages: number;
  readonly sweep: number;
  readonly busy: boolean;
}

export interface Reply {
  readonly id: number;
  readonly hasKvmclock: boolean;
  readonly clock: bigint;
  readonly pages: number;
  readonly sweep: number;
  /** Counts, in the order of `faultKinds` and of `interruptSources`. */
  readonly faults: readonly number[];
  readonly interrupts: readonly number[];
  readonly values: readonly number[];
}

export function encodeRequest({ id, kind, seenClock, key, pages, sweep, busy }: Request): Buffer {
  const bytes = Buffer.alloc(32);
  bytes.writeUInt32LE(id, 0);
  bytes.writeUInt32LE(kinds.indexOf(kind), 4);
  bytes.writeBigUInt64LE(seenClock, 8);
  bytes.writeUInt32LE(key, 16);
  bytes.writeUInt32LE(pages, 20);
  bytes.writeUInt32LE(sweep, 24);
  bytes.writeUInt32LE(Number(busy), 28);
  return bytes;
}

/** Errors: SELFTEST_FAILED. */
export function decodeReply(bytes: Buffer): Reply {
  const words = Array.from({ length: bytes.length >> 2 }, (_, at) => bytes.readUInt32LE(4 * at));
  const [id = 0, hasKvmclock, , , pages = 0, sweep = 0, ...rest] = words;
  const counters = faultKinds.length + interruptSources.length;
  if (rest.length < counters)
    throw new FalconError('SELFTEST_FAILED', `a reply has only ${bytes.length} bytes`);
  return {
    id,
    hasKvmclock: hasKvmclock === 1,
    clock: bytes.readBigUInt64LE(8),
    pages,
    sweep,
    faults: rest.slice(0, faultKinds.length),
    interrupts: rest.slice(faultKinds.length, counters),
    values: rest.slice(counters),
  };
}
