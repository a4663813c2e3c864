/**
 * Configurations that were written before Falcon filtered source addresses (protocol 6).
 *
 * Their guests could use any address, but an absent `vm.moreAddresses` now means none. The default cannot
 * distinguish them, because running members compare it. Such a cluster cannot be upgraded while it runs, so
 * its next start from cold writes down what the file meant.
 */
import { join } from 'node:path';

import { replaceFile } from '../../lib/forced-file.js';
import { readConfigJson } from './cluster.js';
import { isRecord } from '../schema.js';

/** `falcon init` has always written out every section, so these are in all files of later releases. */
const laterSections = ['tcp', 'guard'];
const earlySections = ['verbs', 'poll', 'timing', 'log', 'output'];

/** The file with the filter switched off; null: it is no such file. */
function withoutFilter(directory: string): object | null {
  const file = readConfigJson(directory);
  if (!isRecord(file) || !isRecord(file['vm'])) return null;
  const { vm } = file;
  const isEarly = earlySections.every((key) => key in file) && !laterSections.some((key) => key in file);
  if (!isEarly || vm['kind'] !== 'qemu' || 'moreAddresses' in vm) return null;
  return { ...file, vm: { ...vm, moreAddresses: null } };
}

export function predatesAddressFilter(directory: string): boolean {
  return withoutFilter(directory) !== null;
}

/** Only while no replica runs. Returns whether it changed the file. */
export function keepAddressesUnfiltered(directory: string): boolean {
  const file = withoutFilter(directory);
  if (file !== null) replaceFile(join(directory, 'falcon.json'), `${JSON.stringify(file, null, 2)}\n`);
  return file !== null;
}
