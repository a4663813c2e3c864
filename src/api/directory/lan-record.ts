/**
 * What the daemon passes to the process that watches its taps (src/hosts/conntrack-watch.ts). It is a file
 * because the addresses must outlast both processes. It need not outlast the kernel, so it is never fsynced.
 */
import { readFileSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';

import { orNull } from '../../lib/optional-file.js';
import { isRecord } from '../schema.js';

export interface LanRecord {
  /** Changes whenever the VM may have moved. */
  readonly view: number;
  readonly isPrimary: boolean;
  /** Those that the guest has used on this host, as `addressText` writes them, the newest last. */
  readonly addresses: readonly string[];
}

/** null: it is missing or damaged. */
export function readLanRecord(path: string): LanRecord | null {
  const value = orNull((): unknown => JSON.parse(readFileSync(path, 'utf8')));
  return isRecord(value) && Array.isArray(value['addresses']) ? (value as unknown as LanRecord) : null;
}

export async function writeLanRecord(path: string, record: LanRecord): Promise<void> {
  await writeFile(`${path}.new`, `${JSON.stringify(record)}\n`, { mode: 0o600 });
  await rename(`${path}.new`, path);
}
