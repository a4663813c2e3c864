/** The cluster record (src/guest/record.ts) as a replica has stored it. It can be read while the daemon is stopped. */
import { join } from 'node:path';

import { type ClusterRecord, emptyRecord, isRecordEntry, mergeRecords } from '../../guest/record.js';
import { diskOrigin, type DiskOrigin, type ScheduleOrder } from '../../guest/schedule.js';
import { FalconError } from '../../lib/errors.js';
import { readRecord, replaceFile } from '../../lib/forced-file.js';

export function recordFile(nodeDirectory: string): string {
  return join(nodeDirectory, 'cluster-record.json');
}

/** Errors: CONFIG_UNREADABLE. */
export function storedRecord(nodeDirectory: string): ClusterRecord {
  return readRecord(recordFile(nodeDirectory), isRecordEntry) ?? emptyRecord;
}

/** What a backup point of this node's disks would record of their damage. Errors: CONFIG_UNREADABLE. */
export function storedDiskOrigin(nodeDirectory: string, node: string): DiskOrigin {
  return diskOrigin(storedRecord(nodeDirectory).schedule, node);
}

/** The backup targets that an operator's command has approved on this host. */
export function acceptedTargetsFile(nodeDirectory: string): string {
  return join(nodeDirectory, 'backup-targets.json');
}

/** For a stopped replica, unless it has a later order. It approves no target. Errors: USAGE, CONFIG_UNREADABLE. */
export function storeSchedule(nodeDirectory: string, schedule: ScheduleOrder): void {
  const part = { ...emptyRecord, schedule };
  if (!isRecordEntry(part)) throw new FalconError('USAGE', 'the schedule is not valid');
  const record = mergeRecords(storedRecord(nodeDirectory), part);
  replaceFile(recordFile(nodeDirectory), `${JSON.stringify(record)}\n`);
}

/** Gives a stopped replica the schedule of the site that it replaces. Errors: USAGE, CONFIG_UNREADABLE. */
export function storeInheritance(nodeDirectory: string, schedule: ScheduleOrder): void {
  const record = { ...storedRecord(nodeDirectory), schedule };
  // Its own last backup was before it became a standby.
  delete record.backupRun;
  if (!isRecordEntry(record) || schedule.tenure === undefined)
    throw new FalconError('USAGE', 'the schedule is not valid');
  replaceFile(acceptedTargetsFile(nodeDirectory), JSON.stringify([schedule.tenure.target]));
  replaceFile(recordFile(nodeDirectory), `${JSON.stringify(record)}\n`);
}
