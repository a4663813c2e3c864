/** `standby.json` in a node's directory: the cluster follows a repository, and no replica starts until it is promoted. */
import { rmSync } from 'node:fs';

import { FalconError } from '../../lib/errors.js';
import { syncDirectory } from '../../lib/forced-file.js';
import type { StandbyRecord } from '../../state/member-schemas.js';
import { nodeFile, readState, writeState } from '../../state/node-files.js';

/** null: the member is no standby. Errors: CONFIG_UNREADABLE. */
export function standbyRecord(nodeDirectory: string): StandbyRecord | null {
  return readState(nodeDirectory, 'standby');
}

export function storeStandbyRecord(nodeDirectory: string, record: StandbyRecord | null): void {
  if (record !== null) return writeState(nodeDirectory, 'standby', record);
  rmSync(nodeFile(nodeDirectory, 'standby'), { force: true });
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
