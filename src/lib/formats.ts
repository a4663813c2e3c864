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

/** The way out for a running cluster that is too old for this build. */
export const stepBetween = 'upgrade the cluster to 0.4.0 first, or stop it with its own falcon down';

/** The protocol versions that this build may use in a cluster whose protocol is `needed`. */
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

export function rangeText({ oldest, newest }: Range): string {
  return oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
}
