/**
 * What a QEMU keeps for the next daemon, and how that daemon gets it (native/qemu/net/falcon-adopt.c).
 *
 * QEMU holds the daemon's ends of its channels, its memory, its taps and a note in a memfd. So all of them last exactly as long
 * as the guest does. The order of the descriptors and the note are shared with later releases.
 */
import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from 'node:fs';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { findQemu, type GuestIdentity } from '../../lib/guest-processes.js';
import type { ProcessId } from '../../lib/process-identity.js';
import { waitUntil } from '../../lib/time.js';
import type { FileState } from '../../ports/disk-notes.js';
import { loadNative } from '../addon/native.js';
import { type Expected, whyRefused } from './descriptor-checks.js';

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
  devices: z.object({
    drives: z.array(z.object({ name: z.string(), image: z.string().nullable() })).readonly(),
    rescue: z.string().nullable(),
    unplugged: z.array(z.string().regex(/^(disk|nic)\d$/)).readonly(),
  }),
  qemuVersion: z.string().nullable(),
  mark: markSchema.nullable(),
  /** The mark, while a migration may move the guest elsewhere. */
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

/** A QEMU without a daemon. The holder of this object owns all its descriptors. */
export interface Orphan {
  readonly qemu: ProcessId;
  readonly note: GuestNote;
  readonly fds: KeptFds;
  readonly taps: readonly number[];
  readonly links: readonly number[];
  /** Of files that the guest can run without. `fds` has a substitute for each. */
  readonly refusals: readonly string[];
}

export interface OrphanPlace extends GuestIdentity {
  readonly orphanSocket: string;
}

/** A QEMU that runs, and has not handed its descriptors over. */
export interface SilentQemu {
  readonly why: string;
}

/** null: there is no QEMU. It never ends one. */
export async function takeOrphan(place: OrphanPlace, limitMs: number): Promise<Orphan | SilentQemu | null> {
  const isGone = (): boolean => findQemu(place).length === 0;
  if (isGone()) return null;
  let received: number[] = [];
  try {
    received = await loadNative().receiveDescriptors(place.orphanSocket, limitMs);
    return orphanOf(received, place);
  } catch (error) {
    for (const fd of received) closeSync(fd);
    // A QEMU that has not kept its descriptors yet is exiting.
    const hasExited = await waitUntil(isGone, { timeoutMs: limitMs, everyMs: bounds.orphanLookMs });
    return hasExited ? null : { why: `its QEMU hands nothing over: ${messageOf(error)}` };
  }
}

/** New sockets for the rings, since QEMU uses each only for one attempt to attach. Errors: VM_LINK. */
export async function renewLinks(orphanSocket: string, cards: number): Promise<number[]> {
  const received = await loadNative().receiveDescriptors(orphanSocket, bounds.orphanAnswerMs);
  for (const fd of received.slice(0, -cards)) closeSync(fd);
  const links = received.slice(-cards);
  try {
    if (received.length !== keptNames.length + 2 * cards) throw wrongCount(received);
    for (const fd of links) requireKind('link', fd, { kind: 'socket' });
    return links;
  } catch (error) {
    for (const fd of links) closeSync(fd);
    throw error;
  }
}

/** The guest runs without these. A screenshot, a core dump or a resync then fails. */
const scratchFiles = {
  flows: { kind: 'memfd', maxBytes: Infinity },
  dirty: { kind: 'memfd', maxBytes: bounds.qemuFileMaxBytes },
  state: { kind: 'memfd', maxBytes: bounds.qemuFileMaxBytes },
  screen: { kind: 'memfd', maxBytes: bounds.qemuFileMaxBytes },
  core: { kind: 'file' },
} as const satisfies Partial<Record<keyof KeptFds, Expected>>;

/** It puts the substitutes into `received`. Errors: VM_LINK, and those of a note that cannot be read. */
function orphanOf(received: number[], place: OrphanPlace): Orphan {
  const cards = (received.length - keptNames.length) / 2;
  if (!Number.isInteger(cards) || cards < 1) throw wrongCount(received);
  // QEMU could write any pid into the note.
  const [qemu, ...others] = findQemu(place);
  if (qemu === undefined || others.length > 0)
    throw new FalconError('VM_LINK', 'its process cannot be identified');
  const refusals = replaceRefusedFiles(received);
  const fds = Object.fromEntries(keptNames.map((name, at) => [name, received[at]!])) as KeptFds;
  const [taps, links] = [received.slice(keptNames.length, -cards), received.slice(-cards)];
  requireKind('note', fds.note, { kind: 'memfd', maxBytes: noteBytes + bounds.orphanFilesMaxBytes });
  const note = readNote(fds.note);
  requireKind('ram', fds.ram, { kind: 'guest memory', name: note.ramName });
  for (const name of ['monitor', 'console', 'ready', 'log'] as const)
    requireKind(name, fds[name], { kind: 'socket' });
  for (const fd of taps) requireKind('tap', fd, { kind: 'tap' });
  for (const fd of links) requireKind('link', fd, { kind: 'socket' });
  return { qemu, note, fds, taps, links, refusals };
}

function replaceRefusedFiles(received: number[]): string[] {
  return Object.entries(scratchFiles).flatMap(([name, expected]) => {
    const at = keptNames.findIndex((kept) => kept === name);
    const refused = received[at]!;
    const why = whyRefused(refused, expected);
    if (why === null) return [];
    // The data plane sets the size of the record of flows, and QEMU does not use it.
    received[at] = name === 'flows' ? loadNative().makeAnonymousFile(name) : openSync('/dev/null', 'r');
    closeSync(refused);
    return [`QEMU's descriptor "${name}" ${why}`];
  });
}

function requireKind(name: string, fd: number, expected: Expected): void {
  const why = whyRefused(fd, expected);
  if (why !== null) throw new FalconError('VM_LINK', `its descriptor "${name}" ${why}`);
}

function wrongCount({ length }: readonly number[]): FalconError {
  return new FalconError('VM_LINK', `it has sent ${length} descriptors`);
}
