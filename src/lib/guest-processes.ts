/** The QEMU and the swtpm of a replica. They outlive its daemon, so they are recognised by their arguments. */
import { createHash } from 'node:crypto';

import { bounds } from './bounds.js';
import { FalconError } from './errors.js';
import { readTrimmed } from './optional-file.js';
import { findProcesses, signal } from './processes.js';
import { waitUntil } from './time.js';

/** Of swtpm's messages. `vmSocket` is the replica's, here and below. */
export function swtpmPrefix(vmSocket: string): string {
  return `swtpm-${createHash('sha256').update(vmSocket).digest('hex').slice(0, 12)}: `;
}

export function findQemu(vmSocket: string): number[] {
  const option = `,falcon=${vmSocket.replaceAll(',', ',,')}`;
  const isIts = (arg: string): boolean => arg.endsWith(option) || arg.includes(`${option},falcon-`);
  return findProcesses('', (args) => args.includes('-netdev') && args.some(isIts));
}

export function findSwtpm(vmSocket: string): number[] {
  const prefix = `prefix=${swtpmPrefix(vmSocket)}`;
  return findProcesses('swtpm', (args) => args.some((arg) => arg.endsWith(prefix)));
}

export function findGuestProcesses(vmSocket: string): number[] {
  return [...findQemu(vmSocket), ...findSwtpm(vmSocket)];
}

/** It has closed its files too, which it does long after its arguments are gone. */
export function hasEnded(pid: number): boolean {
  const status = readTrimmed(`/proc/${pid}/status`);
  return status === null || (/^State:\s+[ZX]/m.test(status) && /^Threads:\s+[01]$/m.test(status));
}

/** Errors: STOP_FAILED. */
export async function endGuestProcesses(vmSocket: string, node: string): Promise<void> {
  const found = findGuestProcesses(vmSocket);
  const limits = [
    ['SIGTERM', bounds.guestStopMs],
    ['SIGKILL', bounds.guestKillMs],
  ] as const;
  for (const [name, timeoutMs] of limits) {
    for (const pid of found) if (!hasEnded(pid)) signal(pid, name);
    if (await waitUntil(() => found.every(hasEnded), { timeoutMs, everyMs: bounds.guestEndLookMs })) return;
  }
  throw new FalconError('STOP_FAILED', `${node}: QEMU outlived SIGKILL`);
}
