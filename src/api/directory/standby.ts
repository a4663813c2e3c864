/** `standby.json` in a node's directory: the cluster follows a repository, and no replica starts until it is promoted. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { z } from 'zod';

import { repositoryStateSchema } from '../archive/repository-state.js';
import { FalconError } from '../../lib/errors.js';
import { readRecord, replaceFile, syncDirectory } from '../../lib/forced-file.js';

const standbySchema = z.object({
  /** The repository, as `formatTarget` writes it. */
  from: z.string(),
  /** The point that this member's disks hold; null: none yet, or it is a witness. */
  point: z
    .object({
      name: z.string(),
      /** ISO 8601. */
      at: z.string(),
      /** As in the point's history (src/guest/schedule.ts). */
      diskDamageAt: z.number().optional(),
      readFrom: z.string().optional(),
    })
    .nullable(),
  /** As of the last update, for a promotion that cannot reach it. */
  repository: repositoryStateSchema
    .pick({ id: true, term: true, schedule: true, retention: true })
    .optional(),
});
export type StandbyRecord = z.infer<typeof standbySchema>;

const fileOf = (nodeDirectory: string): string => join(nodeDirectory, 'standby.json');

/** null: the member is no standby. Errors: CONFIG_UNREADABLE. */
export function standbyRecord(nodeDirectory: string): StandbyRecord | null {
  return readRecord(
    fileOf(nodeDirectory),
    (value): value is StandbyRecord => standbySchema.safeParse(value).success,
  );
}

export function storeStandbyRecord(nodeDirectory: string, record: StandbyRecord | null): void {
  if (record !== null) return replaceFile(fileOf(nodeDirectory), `${JSON.stringify(record)}\n`);
  rmSync(fileOf(nodeDirectory), { force: true });
  syncDirectory(nodeDirectory);
}

/** Before a replica starts. Errors: STANDBY_REFUSED. */
export function refuseStandbyStart(nodeDirectory: string): void {
  const record = standbyRecord(nodeDirectory);
  if (record !== null)
    throw new FalconError(
      'STANDBY_REFUSED',
      `it is a standby that follows ${record.from}; falcon up --promote makes it the running site`,
    );
}
