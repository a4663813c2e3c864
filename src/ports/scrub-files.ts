/** What a scrub reads and stores on one host (docs/internals/scrub.md). Extents have 1 MiB, and are numbered within their disk. */
import type { DiskPlace } from '../lib/disks.js';

export const digestBytes = 16;

/** The digest of a page that cannot be read. */
export const unreadable = 'ff'.repeat(digestBytes);

export interface ExtentDigests {
  /** The digest of each page. That of a page of zeros is zeros. */
  readonly pages: Uint8Array;
  /** So many extents behind this one are known to be holes. */
  readonly holes: number;
}

export interface OpenImage extends AsyncDisposable {
  /** Reads the medium, not the host's page cache. */
  digest(extent: number): Promise<ExtentDigests>;
}

/** All fail with the errors of the file system. */
export interface ScrubFiles {
  open(disk: DiskPlace): Promise<OpenImage>;
  /** Of the disk's file of stored digests. What was never written reads as zeros. */
  readDigests(disk: DiskPlace, at: number, bytes: number): Promise<Uint8Array>;
  writeDigests(disk: DiskPlace, at: number, bytes: Uint8Array): Promise<void>;
  /** null: none is stored. */
  readState(): string | null;
  writeState(text: string): Promise<void>;
}
