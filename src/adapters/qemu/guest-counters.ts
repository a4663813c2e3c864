/** Reads a running guest's counters, from QEMU's monitor and from proc(5). None of it interrupts a vCPU or waits for storage. */
import * as z from 'zod';

import type { GuestUsage } from '../../lib/guest-usage.js';
import { readTrimmed } from '../../lib/optional-file.js';

export interface CountedGuest {
  readonly pid: number;
  readonly disks: readonly string[];
  readonly taps: readonly string[];
  execute(command: string): Promise<unknown>;
}

export type GuestCounters = Omit<GuestUsage, 'at' | 'addresses'>;

/** USER_HZ is 100 on x86. */
const msPerTick = 10;

const clockSchema = z.object({ 'clock-ns': z.number() });
const vcpusSchema = z.array(z.object({ 'thread-id': z.int() }));
const nodeSchema = z.object({
  'node-name': z.string().optional(),
  get parent() {
    return nodeSchema.optional();
  },
  get backing() {
    return nodeSchema.optional();
  },
});
const drivesSchema = z.array(
  nodeSchema.extend({
    stats: z.object({
      rd_bytes: z.number(),
      wr_bytes: z.number(),
      rd_operations: z.number(),
      wr_operations: z.number(),
    }),
  }),
);

/** Errors: those of `execute`. */
export async function readCounters(guest: CountedGuest, proc = '/proc'): Promise<GuestCounters> {
  const [info, vcpus, drives] = await Promise.all(
    ['query-falcon', 'query-cpus-fast', 'query-blockstats'].map((command) => guest.execute(command)),
  );
  const clockNs = clockSchema.parse(info)['clock-ns'];
  // Emulated vCPUs may share a thread.
  const threads = new Set(vcpusSchema.parse(vcpus).map((vcpu) => vcpu['thread-id']));
  return {
    uptimeMs: Math.round(clockNs / 1e6),
    cpuMs: [...threads].reduce((sum, id) => sum + cpuMsOf(`${proc}/${guest.pid}/task/${id}/stat`), 0),
    disks: diskCounters(guest.disks, drivesSchema.parse(drives)),
    nics: nicCounters(guest.taps, readTrimmed(`${proc}/self/net/dev`) ?? ''),
  };
}

/** utime, which includes the time in the guest, and stime. */
function cpuMsOf(path: string): number {
  const stat = readTrimmed(path) ?? '';
  const [user = 0, system = 0] = stat.slice(stat.lastIndexOf(')')).split(' ').slice(12).map(Number);
  return (user + system) * msPerTick;
}

function diskCounters(names: readonly string[], drives: z.infer<typeof drivesSchema>): GuestUsage['disks'] {
  return names.flatMap((name) => {
    const stats = drives.find((drive) => hasNode(drive, name))?.stats;
    if (stats === undefined) return [];
    const {
      rd_bytes: readBytes,
      wr_bytes: writtenBytes,
      rd_operations: reads,
      wr_operations: writes,
    } = stats;
    return { name, readBytes, writtenBytes, reads, writes };
  });
}

/** During a backup, a filter lies above the disk's node. */
function hasNode(node: z.infer<typeof nodeSchema> | undefined, name: string): boolean {
  if (node === undefined) return false;
  return node['node-name'] === name || hasNode(node.parent, name) || hasNode(node.backing, name);
}

/** What a tap receives, the guest has sent. */
function nicCounters(taps: readonly string[], table: string): GuestUsage['nics'] {
  const rows = table.split('\n').map((line) => line.trim().split(/:\s*|\s+/));
  return taps.flatMap((tap, index) => {
    const columns = rows.find(([name]) => name === tap)?.map(Number);
    if (columns === undefined) return [];
    const [sentBytes = 0, sentFrames = 0] = columns.slice(1);
    const [receivedBytes = 0, receivedFrames = 0] = columns.slice(9);
    return { name: `nic${index}`, receivedBytes, sentBytes, receivedFrames, sentFrames };
  });
}
