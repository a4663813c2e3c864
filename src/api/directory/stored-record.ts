/** The cluster record (src/guest/record.ts) as a replica has stored it. It can be read while the daemon is stopped. */
import { join } from 'node:path';

import { emptyRecord, isRecordEntry } from '../../guest/record.js';
import type { ClusterRecord } from '../../guest/record.js';
import { diskOrigin } from '../../guest/schedule.js';
import type { DiskOrigin } from '../../guest/schedule.js';
import { readRecord } from '../../lib/forced-file.js';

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
