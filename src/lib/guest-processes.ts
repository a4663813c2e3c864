/** The QEMU and the swtpm of a replica. They outlive its daemon, so they are recognised by their users and their arguments. */
import { createHash } from 'node:crypto';

import { bounds } from './bounds.js';
import { FalconError } from './errors.js';
import { findOwn, hasEnded, type ProcessId, signalProcess, type Wanted } from './process-identity.js';
import { waitUntil } from './time.js';

/** What distinguishes them from all other processes. */
export interface GuestIdentity {
  /** The replica's. */
  readonly vmSocket: string;
  /** Of QEMU and of swtpm; null: they keep the daemon's. */
  readonly user: number | null;
  readonly tpmUser?: number | null;
}

/** Of swtpm's messages. */
export function swtpmPrefix(vmSocket: string): string {
  return `swtpm-${createHash('sha256').update(vmSocket).digest('hex').slice(0, 12)}: `;
}

export function findQemu({ vmSocket, user }: GuestIdentity): ProcessId[] {
  const option = `,falcon=${vmSocket.replaceAll(',', ',,')}`;
  const isIts = (arg: string): boolean => arg.endsWith(option) || arg.includes(`${option},falcon-`);
  return findAs(user, { matches: (args) => args.includes('-netdev') && args.some(isIts) });
}

export function findSwtpm({ vmSocket, tpmUser = null }: GuestIdentity): ProcessId[] {
  const prefix = `prefix=${swtpmPrefix(vmSocket)}`;
  return findAs(tpmUser, { program: 'swtpm', matches: (args) => args.some((arg) => arg.endsWith(prefix)) });
}

/** It has the daemon's user while it starts, and for good if the daemon may not change users. */
function findAs(user: number | null, wanted: Omit<Wanted, 'owner'>): ProcessId[] {
  // In this order, a process that changes its user in between is found.
  const starting = findOwn({ ...wanted, owner: 'operator' });
  const started = user === null ? [] : findOwn({ ...wanted, owner: user });
  return started.length > 0 ? started : starting;
}

export function findGuestProcesses(guest: GuestIdentity): ProcessId[] {
  return [...findQemu(guest), ...findSwtpm(guest)];
}

/** Errors: STOP_FAILED. */
export async function endGuestProcesses(guest: GuestIdentity, node: string): Promise<void> {
  const found = findGuestProcesses(guest);
  const limits = [
    ['SIGTERM', bounds.guestStopMs],
    ['SIGKILL', bounds.guestKillMs],
  ] as const;
  for (const [name, timeoutMs] of limits) {
    for (const one of found) signalProcess(one, name);
    if (await waitUntil(() => found.every(hasEnded), { timeoutMs, everyMs: bounds.guestEndLookMs })) return;
  }
  throw new FalconError('STOP_FAILED', `${node}: QEMU outlived SIGKILL`);
}
