/** What libvirt does for a domain on its host, and whose loss needs consent. falcon import and falcon protect share these rules. */
import type { Differences } from './differences.js';

export interface NicFilters {
  /** The names of its `<filterref>` elements. */
  readonly filters: readonly string[];
  /** By `<port isolated='yes'/>`. */
  readonly isIsolated: boolean;
}

/** `nic`: its name in the report. */
export function noteFilters(
  nic: string,
  { filters, isIsolated }: NicFilters,
  differences: Differences,
): void {
  for (const name of filters)
    differences.lost('filter', `the network filter ${name} of ${nic}, so nothing filters its traffic`);
  if (isIsolated)
    differences.lost('isolation', `the port isolation of ${nic}, so other guests on its bridge reach it`);
}

export const argumentsWithDevices = '<qemu:commandline> with a drive or NIC';

/** `words`: the arguments in `<qemu:commandline>`. */
export function addsDriveOrNic(words: readonly string[]): boolean {
  return words.some((word) => /^--?(drive|blockdev|hd[a-d]|fsdev|virtfs|tpmdev|netdev|nic|net)$/.test(word));
}
