/** The cluster record (src/guest/record.ts) as a replica has stored it. It can be read while the daemon is stopped. */

import { type ClusterRecord, emptyRecord, mergeRecords } from '../../guest/record.js';
import { diskOrigin, type DiskOrigin, type ScheduleOrder } from '../../guest/schedule.js';
import { FalconError } from '../../lib/errors.js';
import { readState, writeState } from '../../state/node-files.js';
import { isRecordEntry } from '../../state/record-schema.js';

/** Errors: CONFIG_UNREADABLE. */
export function storedRecord(nodeDirectory: string): ClusterRecord {
  return readState(nodeDirectory, 'record') ?? emptyRecord;
}

/** What a backup point of this node's disks would record of their damage. Errors: CONFIG_UNREADABLE. */
export function storedDiskOrigin(nodeDirectory: string, node: string): DiskOrigin {
  return diskOrigin(storedRecord(nodeDirectory).schedule, node);
}

/** For a stopped replica, unless it has a later order. It approves no target. Errors: USAGE, CONFIG_UNREADABLE. */
export function storeSchedule(nodeDirectory: string, schedule: ScheduleOrder): void {
  const part = { ...emptyRecord, schedule };
  if (!isRecordEntry(part)) throw new FalconError('USAGE', 'the schedule is not valid');
  const record = mergeRecords(storedRecord(nodeDirectory), part);
  writeState(nodeDirectory, 'record', record);
}

/** Gives a stopped replica the schedule of the site that it replaces. Errors: USAGE, CONFIG_UNREADABLE. */
export function storeInheritance(nodeDirectory: string, schedule: ScheduleOrder): void {
  const record = { ...storedRecord(nodeDirectory), schedule };
  // Its own last backup was before it became a standby.
  delete record.backupRun;
  if (!isRecordEntry(record) || schedule.tenure === undefined)
    throw new FalconError('USAGE', 'the schedule is not valid');
  writeState(nodeDirectory, 'backupTargets', [schedule.tenure.target]);
  writeState(nodeDirectory, 'record', record);
}
