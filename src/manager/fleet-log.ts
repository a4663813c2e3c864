/**
 * The fleet's state, derived from the manager's log. Every member applies the same entries, and there is no
 * other state. A restarted replica rereads its log. One whose log was restarted from a base waits for a
 * snapshot, which is an entry too.
 */
import { pack, unpack } from 'msgpackr';

import { Fleet } from '../fleet/fleet.js';
import {
  commandTypes,
  type FleetCommand,
  type FleetEntry,
  type FleetNote,
  type Token,
} from '../fleet/types.js';
import type { FleetData } from '../fleet/state.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';

/** A committed entry of the log; `command`: it is the fleet's. */
export interface LogEntry extends Token {
  readonly command: boolean;
  readonly payload: Uint8Array;
}

export interface FleetLogPorts {
  /** An entry has changed the fleet. `at`: by the clock of whoever made it, in milliseconds since 1970. */
  told(notes: readonly FleetNote[], entry: LogEntry, at: number): void;
  log(level: 'warn' | 'error', text: string): void;
}

const kinds = { entry: 0, snapshot: 1 } as const;

interface DatedEntry extends FleetEntry {
  readonly at: number;
}

interface Part {
  readonly sequence: number;
  readonly part: number;
  readonly parts: number;
  readonly bytes: Uint8Array;
}

export class FleetLog {
  /** null: not known yet. */
  fleet: Fleet | null;
  /** Of the log, since the last snapshot began. */
  bytesSince = 0;
  /** So many have come through the log. */
  snapshots = 0;
  private readonly ports: FleetLogPorts;
  /** What this replica has found in its log. It counts when a later entry shows that it is committed. */
  private found: readonly LogEntry[];
  private parts: Part[] = [];

  /** `found`: all entries that the log holds at the start. `isWhole`: nothing was before them. */
  constructor(found: readonly LogEntry[], isWhole: boolean, ports: FleetLogPorts) {
    this.found = found;
    this.fleet = isWhole ? new Fleet() : null;
    this.ports = ports;
  }

  committed(entry: LogEntry): void {
    const { found } = this;
    this.found = [];
    // A primary that had other entries in their place sends its own, from the first that differs on.
    for (const earlier of found) if (earlier.op < entry.op) this.take(earlier);
    this.take(entry);
  }

  /** The log restarts from a base, so only other members know the skipped entries. */
  passedOver(): void {
    this.found = [];
    this.parts = [];
    this.fleet = null;
  }

  private take(entry: LogEntry): void {
    this.bytesSince += bounds.entryHeadBytes + entry.payload.length;
    if (!entry.command) return;
    let read: DatedEntry | Part;
    try {
      const value = unpack(entry.payload) as unknown[];
      read = value[0] === kinds.snapshot ? partOf(value) : entryOf(value);
    } catch (error) {
      // A later version knows what it means. This one knows that it does not, and waits for a snapshot.
      this.ports.log('error', `VERSION_MISMATCH: the fleet is not known here any more: ${messageOf(error)}`);
      this.fleet = null;
      return;
    }
    if ('part' in read) this.takePart(read);
    else this.apply(read, entry);
  }

  private apply(entry: DatedEntry, from: LogEntry): void {
    const { view, op } = from;
    try {
      const notes = this.fleet?.apply(entry, { view, op }) ?? null;
      if (notes !== null) this.ports.told(notes, from, entry.at);
    } catch (error) {
      // It went wrong at the same place on every member, so they still agree.
      this.ports.log('error', `INVARIANT_BROKEN: entry ${view}.${op}: ${messageOf(error)}`);
    }
  }

  private takePart(part: Part): void {
    if (part.part === 0) {
      this.parts = [];
    }
    if (part.part !== this.parts.length || part.sequence !== (this.parts[0] ?? part).sequence) {
      this.parts = [];
      return;
    }
    this.parts.push(part);
    if (this.parts.length < part.parts) return;
    const packed = Buffer.concat(this.parts.map(({ bytes }) => bytes));
    this.parts = [];
    this.snapshots++;
    this.bytesSince = 0;
    if (this.fleet !== null && this.fleet.sequence === part.sequence) {
      if (packed.equals(pack(this.fleet.state.data))) return;
      this.ports.log('error', 'INVARIANT_BROKEN: the fleet was not the same here as on the primary');
    }
    this.fleet = new Fleet(unpack(packed) as FleetData);
  }
}

/** `at`: milliseconds since 1970, for people who read the story. Nothing is decided by it. */
export function packEntry({ sequence, elapsedMs, commands }: FleetEntry, at = Date.now()): Uint8Array {
  return pack([kinds.entry, sequence, Math.round(elapsedMs), commands, at]);
}

/** All of the state, in pieces that an entry of the log has room for. */
export function packSnapshot(fleet: Fleet): Uint8Array[] {
  const packed = pack(fleet.state.data);
  const size = bounds.snapshotPartBytes;
  const parts = Math.max(1, Math.ceil(packed.length / size));
  return Array.from({ length: parts }, (_, part) =>
    pack([kinds.snapshot, fleet.sequence, part, parts, packed.subarray(part * size, (part + 1) * size)]),
  );
}

function entryOf([kind, sequence, elapsedMs, commands, at]: unknown[]): DatedEntry {
  if (kind !== kinds.entry || !Array.isArray(commands)) throw new Error('an entry that cannot be read');
  const known = commands as FleetCommand[];
  const other = known.find(({ type }) => !commandTypes.includes(type));
  if (other !== undefined) throw new Error(`a command ${String(other.type)}`);
  return { sequence: Number(sequence), elapsedMs: Number(elapsedMs), commands: known, at: Number(at) };
}

function partOf([, sequence, part, parts, bytes]: unknown[]): Part {
  if (!(bytes instanceof Uint8Array)) throw new Error('a snapshot that cannot be read');
  return { sequence: Number(sequence), part: Number(part), parts: Number(parts), bytes };
}
