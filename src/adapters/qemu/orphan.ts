/**
 * What a QEMU keeps for the next daemon, and how that daemon gets it (native/qemu/net/falcon-adopt.c).
 *
 * QEMU holds the daemon's ends of its channels, its memory, its taps and a note in a memfd. So all of them last exactly as long
 * as the guest does. The order of the descriptors and the note are shared with later releases.
 */
import { closeSync, fstatSync, ftruncateSync, readSync, writeSync } from 'node:fs';
import { connect } from 'node:net';

import { z } from 'zod';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { findQemu } from '../../lib/guest-processes.js';
import { waitUntil } from '../../lib/time.js';
import type { FileState } from '../../ports/disk-notes.js';
import { loadNative } from '../addon/native.js';

/** In their order. The taps follow, and then a new socket for each. */
export const keptNames = [
  ...['note', 'flows', 'ram', 'dirty', 'state', 'core', 'screen'],
  ...['monitor', 'console', 'ready', 'log'],
] as const;
export type KeptFds = Readonly<Record<(typeof keptNames)[number], number>>;

const markSchema = z.object({ view: z.int(), bootOp: z.int(), pressed: z.literal(true).optional() });

const noteSchema = z.object({
  format: z.literal(1),
  /** A digest of what the guest must have in common with the configuration. */
  identity: z.string(),
  ramName: z.string(),
  diskBytes: z.array(z.int()),
  /** Indexes of the disks whose places are larger. */
  limited: z.array(z.int()),
  qemuVersion: z.string().nullable(),
  mark: markSchema.nullable(),
  /** The mark, while a migration may move the guest elsewhere. 0.3.0 would resume a guest with `mark`. */
  migratingMark: markSchema.nullable().optional(),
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

/** What QEMU has appended to the note when it paused without a daemon; null: nothing, or it has run since. */
export function readPausedFiles(fd: number): FileState[] | null {
  const bytes = Buffer.alloc(
    Math.min(Math.max(fstatSync(fd).size - noteBytes, 0), bounds.orphanFilesMaxBytes),
  );
  const text = bytes.toString('latin1', 0, readSync(fd, bytes, 0, bytes.length, noteBytes));
  const files = [...text.matchAll(/^(\d{1,20}) (\d{1,20}) (\d{1,30})\n/gm)].map(([, inode, size, time]) => ({
    inode: BigInt(inode!),
    bytes: BigInt(size!),
    modifiedNs: BigInt(time!),
  }));
  return files.length === 0 ? null : files;
}

/** Before the daemon changes an image under the paused guest. */
export function forgetPausedFiles(fd: number): void {
  ftruncateSync(fd, noteBytes);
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
  readonly vmSocket: string;
  readonly orphanSocket: string;
}

/** A QEMU that runs, and has not handed its descriptors over. */
export interface SilentQemu {
  readonly why: string;
}

/** null: there is no QEMU. It never ends one. */
export async function takeOrphan(place: OrphanPlace, limitMs: number): Promise<Orphan | SilentQemu | null> {
  const isGone = (): boolean => findQemu(place.vmSocket).length === 0;
  if (isGone()) return null;
  let received: number[] = [];
  try {
    received = await receiveDescriptors(place.orphanSocket, limitMs);
    return orphanOf(received, place.vmSocket);
  } catch (error) {
    for (const fd of received) closeSync(fd);
    // A QEMU that cannot outlive its daemon is exiting.
    const hasExited = await waitUntil(isGone, { timeoutMs: limitMs, everyMs: bounds.orphanLookMs });
    return hasExited ? null : { why: `its QEMU hands nothing over: ${messageOf(error)}` };
  }
}

/** New sockets for the rings, since QEMU uses each only for one attempt to attach. Errors: VM_LINK. */
export async function renewLinks(orphanSocket: string, cards: number): Promise<number[]> {
  const received = await receiveDescriptors(orphanSocket, bounds.orphanAnswerMs);
  for (const fd of received.slice(0, -cards)) closeSync(fd);
  return received.slice(-cards);
}

/** Only the native call receives descriptors, and it blocks. So it is made once QEMU is known to respond. */
async function receiveDescriptors(path: string, limitMs: number): Promise<number[]> {
  const socket = connect(path);
  try {
    await new Promise((resolve, reject) => {
      socket.once('data', resolve).once('error', reject);
      socket.once('close', () => reject(new Error('it has closed its socket')));
      socket.setTimeout(limitMs, () => reject(new Error('it does not respond')));
    });
  } finally {
    socket.destroy();
  }
  return loadNative().receiveDescriptors(path, limitMs) ?? [];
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
