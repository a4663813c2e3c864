/** CPU time by thread, from /proc. */
import { readdirSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';

import { errnoOf } from '../../src/lib/errors.js';
import { commandLine } from '../../src/lib/processes.js';
import { limits } from './constants.js';

export const roles = ['plain', 'primary', 'backups', 'colo-primary', 'colo-secondary'] as const;
export const threads = [
  'vcpu',
  'qemu-main',
  'qemu-other',
  'reactor',
  'log',
  'event-loop',
  'falcond-other',
] as const;
export type Role = (typeof roles)[number];
type Thread = (typeof threads)[number];

/** In microseconds. */
export type CpuTimes = Partial<Record<Role, Partial<Record<Thread, number>>>>;

export interface HostProcess {
  readonly role: Role;
  readonly pid: number;
  /** null: it is a falcond. */
  readonly qmpSocket: string | null;
}

const microsPerTick = 10_000;
const daemonThreads: Readonly<Record<string, Thread>> = { 'falcon-reactor': 'reactor', 'falcon-log': 'log' };

/** QEMU does not name its threads, but its monitor knows the vCPUs. */
async function vcpuThreads(path: string): Promise<number[]> {
  const socket = connect({ path, signal: AbortSignal.timeout(limits.connectMs) });
  try {
    socket.write('{"execute":"qmp_capabilities"}\n{"execute":"query-cpus-fast","id":"cpus"}\n');
    for await (const line of createInterface({ input: socket })) {
      const reply = JSON.parse(line) as { id?: string; return?: { 'thread-id': number }[] };
      if (reply.id === 'cpus' && reply.return) return reply.return.map((cpu) => cpu['thread-id']);
    }
    throw new Error(`${path}: QEMU did not list its vCPUs`);
  } finally {
    socket.destroy();
  }
}

/** Empty if the thread has exited. */
function threadName(pid: number, tid: number): string {
  try {
    return readFileSync(`/proc/${pid}/task/${tid}/comm`, 'utf8').trim();
  } catch (error) {
    if (errnoOf(error) === 'ENOENT' || errnoOf(error) === 'ESRCH') return '';
    throw error;
  }
}

/** The threads that live as long as their process. */
async function lastingThreads({ pid, qmpSocket }: HostProcess): Promise<Map<number, Thread>> {
  const found = new Map<number, Thread>([[pid, qmpSocket === null ? 'event-loop' : 'qemu-main']]);
  if (qmpSocket !== null) {
    for (const tid of await vcpuThreads(qmpSocket)) found.set(tid, 'vcpu');
    return found;
  }
  for (const tid of readdirSync(`/proc/${pid}/task`).map(Number)) {
    const thread = daemonThreads[threadName(pid, tid)];
    if (thread !== undefined) found.set(tid, thread);
  }
  return found;
}

function threadMicros(pid: number, tid: number): number {
  return Number.parseInt(readFileSync(`/proc/${pid}/task/${tid}/schedstat`, 'utf8')) / 1000;
}

/** utime and stime, which include the threads that have exited. */
function processMicros(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * microsPerTick;
}

async function meterProcess(one: HostProcess): Promise<() => (readonly [Thread, number])[]> {
  const { pid, qmpSocket } = one;
  const starts = [...(await lastingThreads(one))].map(([tid, thread]) => ({
    tid,
    thread,
    start: threadMicros(pid, tid),
  }));
  const processStart = processMicros(pid);
  return () => {
    const used = starts.map(({ tid, thread, start }) => [thread, threadMicros(pid, tid) - start] as const);
    const rest = used.reduce((left, [, micros]) => left - micros, processMicros(pid) - processStart);
    return [...used, [qmpSocket === null ? 'falcond-other' : 'qemu-other', Math.max(0, rest)]];
  };
}

/** Starts counting. The result returns the time per request since then, or null if a process has exited. */
export async function meterCpu(
  processes: readonly HostProcess[],
): Promise<(requests: number) => CpuTimes | null> {
  const meters = await Promise.all(processes.map(async (one) => ({ ...one, read: await meterProcess(one) })));
  return (requests) => {
    if (!meters.every(({ pid }) => commandLine(pid) !== null)) return null;
    const times: CpuTimes = {};
    for (const { role, read } of meters) {
      const ofRole = (times[role] ??= {});
      for (const [thread, micros] of read()) ofRole[thread] = (ofRole[thread] ?? 0) + micros / requests;
    }
    return times;
  };
}
