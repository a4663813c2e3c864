/**
 * What a QEMU keeps for the next daemon, and how that daemon gets it (native/qemu/net/falcon-adopt.c).
 *
 * QEMU holds the daemon's ends of its channels, its memory, its taps and a note in a memfd. So all of them last exactly as long
 * as the guest does. The order of the descriptors and the note are shared with later releases.
 */
import { closeSync, readSync, writeSync } from 'node:fs';

import { z } from 'zod';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { endGuestProcesses, findQemu } from '../../lib/guest-processes.js';
import { loadNative } from '../addon/native.js';

/** In their order. The taps follow, and then a new socket for each. */
export const keptNames = [
  ...['note', 'flows', 'ram', 'dirty', 'state', 'core', 'screen'],
  ...['monitor', 'console', 'ready', 'log'],
] as const;
export type KeptFds = Readonly<Record<(typeof keptNames)[number], number>>;

const noteSchema = z.object({
  format: z.literal(1),
  /** A digest of what the guest must have in common with the configuration. */
  identity: z.string(),
  ramName: z.string(),
  diskBytes: z.array(z.int()),
  /** Indexes of the disks whose places are larger. */
  limited: z.array(z.int()),
  qemuVersion: z.string().nullable(),
  mark: z.object({ view: z.int(), bootOp: z.int() }).nullable(),
});
export type GuestNote = z.infer<typeof noteSchema>;

/** One page: a process that is killed has written all of it, or nothing. */
const noteBytes = 4096;

export function writeNote(fd: number, note: GuestNote): void {
  writeSync(fd, JSON.stringify(note).padEnd(noteBytes), 0);
}

function readNote(fd: number): GuestNote {
  const bytes = Buffer.alloc(noteBytes);
  return noteSchema.parse(JSON.parse(bytes.toString('utf8', 0, readSync(fd, bytes, 0, noteBytes, 0))));
}

/** A QEMU without a daemon. All descriptors belong to whoever has this. */
export interface Orphan {
  readonly pid: number;
  readonly note: GuestNote;
  readonly fds: KeptFds;
  readonly taps: readonly number[];
  readonly links: readonly number[];
}

export interface OrphanPlace {
  readonly node: string;
  readonly vmSocket: string;
  readonly orphanSocket: string;
}

/** null: there is none. One that is of no use has been ended then. Errors: STOP_FAILED. */
export async function takeOrphan(place: OrphanPlace, warn: (text: string) => void): Promise<Orphan | null> {
  let received: number[] | null = null;
  try {
    received = loadNative().receiveDescriptors(place.orphanSocket, bounds.orphanAnswerMs);
    if (received !== null) return orphanOf(received, place.vmSocket);
  } catch (error) {
    for (const fd of received ?? []) closeSync(fd);
    warn(`QEMU_LOST: the last daemon's guest cannot be adopted, and is ended: ${messageOf(error)}`);
  }
  await endGuestProcesses(place.vmSocket, place.node);
  return null;
}

function orphanOf(received: readonly number[], vmSocket: string): Orphan {
  const cards = (received.length - keptNames.length) / 2;
  if (!Number.isInteger(cards) || cards < 1) throw new Error(`it has sent ${received.length} descriptors`);
  // QEMU could write any pid into the note.
  const [pid, ...others] = findQemu(vmSocket);
  if (pid === undefined || others.length > 0) throw new Error('its process cannot be identified');
  const fds = Object.fromEntries(keptNames.map((name, at) => [name, received[at]!])) as KeptFds;
  const rest = received.slice(keptNames.length);
  return { pid, note: readNote(fds.note), fds, taps: rest.slice(0, cards), links: rest.slice(cards) };
}
