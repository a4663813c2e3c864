/** Brings a node's directory of an earlier release up to date. Each step can be interrupted, and repeated. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { ForcedLog } from './forced-log.js';
import { nodeFile, readState, writeState } from './node-files.js';

/** The caller holds the node's lock. Errors: CONFIG_UNREADABLE, those of the file system. */
export function migrateNode(directory: string): void {
  renameTiming(directory);
  replaceCleanStop(directory);
}

/** A release that kept no list has checked the paths of the pending change. The caller holds the node's lock. */
export function migrateCheckedPaths(directory: string, pending: () => readonly string[]): void {
  if (!existsSync(nodeFile(directory, 'checkedPaths'))) writeState(directory, 'checkedPaths', pending());
}

/** If both are there, a release that knows only `timing` has run last. */
function renameTiming(directory: string): void {
  const known = readState(directory, 'remembered');
  if (known?.timing === undefined) return;
  const { timing, ...rest } = known;
  writeState(directory, 'remembered', { ...rest, safety: timing });
}

/** With `durability: memory`, `clean-stop` recorded that the log is complete. A marker in the log's directory overrides it. */
function replaceCleanStop(directory: string): void {
  const [cleanStop, wal] = [join(directory, 'clean-stop'), nodeFile(directory, 'wal')];
  if (!existsSync(cleanStop)) return;
  const log = new ForcedLog(wal, () => true);
  if (existsSync(wal) && !log.isMarked) log.force();
  rmSync(cleanStop);
}
