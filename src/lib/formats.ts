/**
 * The protocol and file format versions that this build supports, as ranges. Members interoperate while their
 * ranges overlap, so a cluster is upgraded one replica at a time. A release that adds a version keeps the
 * previous one, and a later release drops it.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { repositoryRoot } from './root.js';

export interface Range {
  readonly oldest: number;
  readonly newest: number;
}

export interface Formats {
  /** The hello, control messages, log entries, and what the fabrics write into a peer's memory. */
  readonly protocol: Range;
  /** Segments of the log, votes, notes on disks. The newest is written. */
  readonly storage: Range;
}

const manifest = JSON.parse(readFileSync(join(repositoryRoot, 'package.json'), 'utf8')) as {
  readonly version: string;
  readonly formats: Formats;
};

/** Of this build of Falcon. */
export const version = manifest.version;

export const formats = manifest.formats;

/** The protocol versions that this build may use once the log requires version `needed`; 0: it requires none. */
export function spokenFrom(needed: number, { oldest, newest } = formats.protocol): Range {
  return { oldest: Math.max(oldest, needed), newest };
}

export function includes({ oldest, newest }: Range, version: number): boolean {
  return oldest <= version && version <= newest;
}

/** The newest version that both speak; null: there is none. */
export function common(a: Range, b: Range): number | null {
  const newest = Math.min(a.newest, b.newest);
  return newest >= Math.max(a.oldest, b.oldest) ? newest : null;
}

/**
 * The newest version that all members support. Features of a later version, above all log entries, are used
 * only once all members support it. `others`: each member's newest version; null: not reported yet, so it may
 * be the oldest that this build supports.
 */
export function spokenByAll(others: Iterable<number | null>, { oldest, newest } = formats.protocol): number {
  return Math.min(newest, ...[...others].map((other) => other ?? oldest));
}

export function rangeText({ oldest, newest }: Range): string {
  return oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
}
