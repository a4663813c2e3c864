/** What a member stores about its disks. The modules of src/adapters/disks have the rules. */
import * as z from 'zod';

import type { DiskLayout } from '../guest/record.js';
import { diskContents } from '../lib/disks.js';
import type { DiskNote } from '../ports/disk-notes.js';
import { historySchema as history } from '../wire/disk-history.js';
import { count, guardOf } from './fields.js';

/** With the names of the disks that it is about. */
export type KeptNote = DiskNote & { readonly names: readonly string[] };

/** Of the fields that every release has written. */
const noteFields = z.object({
  servedView: count,
  count,
  server: count,
  levelAt: count,
  chosen: z.boolean(),
  content: z.enum(diskContents),
  names: z.array(z.string()),
});
export const noteSchema = noteFields as z.ZodType as z.ZodType<KeptNote>;
export const isNote = guardOf<KeptNote>(noteSchema);

export const pulseSchema = z.object({
  bootId: z.string(),
  atMs: z.int(),
  servedView: z.int(),
  count: z.int(),
  servedOp: z.int(),
});
export type Pulse = z.infer<typeof pulseSchema>;

const sample = z.tuple([z.int(), z.string()]).readonly();
/** The byte offset of a page or the number of an extent of 1 MiB, and the digest of its content. */
export type Sample = z.infer<typeof sample>;

const fingerprint = z.object({
  name: z.string(),
  /** An inode and its birth time, or a block device's UUID or WWID; empty: the device has none. */
  id: z.string(),
  /** 0 for a block device. */
  modifiedMs: z.number(),
  /** Pages of a block device, newest first. */
  samples: z.array(sample).readonly().optional(),
});
export type Fingerprint = Readonly<z.infer<typeof fingerprint>>;

export const identitySchema = z.object({
  directory: z.string(),
  images: z.array(fingerprint).readonly(),
  /** `levelAt`: of the note. A release that knows no seals changes the note, and so voids the seal. */
  seal: z.object({ levelAt: z.number(), digest: z.string(), history }).nullable(),
  /** New at each start. Releases that keep no write intents drop it, and so void the record of a crash. */
  run: z.string().optional(),
});
export type Identity = z.infer<typeof identitySchema>;

export const updateSchema = z.object({
  /** The identities of the node's directory and of the images, as in `identitySchema`. */
  directory: z.string(),
  /** `log`: the SHA-256 of the image's redo log; null: it has none. */
  images: z.array(z.object({ name: z.string(), id: z.string(), log: z.string().nullable() })).readonly(),
  hasVariables: z.boolean(),
  /** Of the disks after the replay. */
  history,
  /** The names of the images that are staged. */
  staged: z.array(z.string()).readonly().optional(),
  layout: z.custom<DiskLayout>().optional(),
});
export type UpdateRecord = z.infer<typeof updateSchema>;

const storedImage = z.object({
  name: z.string(),
  modifiedMs: z.number(),
  /** Extents of a block device, numbered from its start. */
  samples: z.array(sample).readonly(),
});
export type StoredImage = z.infer<typeof storedImage>;

export const crashRecordSchema = z.object({
  /** As in `identitySchema`. */
  run: z.string(),
  knownUntil: z.number(),
  images: z.array(storedImage).readonly(),
  history: history.refine(({ sizes, since, runs }) => {
    const extents = sizes.reduce((sum, size) => sum + size, 0);
    return since === 0 && runs.every(([first, count]) => first + count <= extents);
  }),
});
export type StoredHistory = z.infer<typeof crashRecordSchema>;
