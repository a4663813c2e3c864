// What a load does to the backup's memory, and to KVM's mappings of it.
import { existsSync, readFileSync } from 'node:fs';

import { copyPages } from '../qemu/pages.js';
import type { Pair } from './pair.js';

export interface MemoryReport {
  readonly nestedPaging: boolean;
  /** Pages that KVM maps, before and after a load. */
  readonly mapped: readonly number[];
  /** Pages that still differ when those of the dirty logs have been copied. */
  readonly missed: readonly number[];
  /** Pages that the load changed, and what the dirty log reported after it. */
  readonly written: readonly number[];
  readonly logged: readonly number[];
  /** Reading an unchanged buffer after the load: its intact pages, the faults, and the size of the next checkpoint. */
  readonly read: { readonly pages: number; readonly faults: number; readonly dirty: number };
  /** What both guests find at an address that they had mapped differently before the checkpoint. */
  readonly remapped: { readonly primary: string; readonly backup: string };
}

function hasNestedPaging(): boolean {
  return ['/sys/module/kvm_intel/parameters/ept', '/sys/module/kvm_amd/parameters/npt'].some(
    (path) => existsSync(path) && /^[Y1]/.test(readFileSync(path, 'latin1')),
  );
}

export async function measureMemory(pair: Pair): Promise<MemoryReport> {
  const { primary, backup } = pair;
  await backup.ask('read');
  await primary.ask('remap 7');
  await backup.ask('remap 9');

  const mapped: number[] = [];
  let missed: number[] = [];
  let written: number[] = [];
  let logged: number[] = [];
  await pair.checkpoint({
    beforeLoad: async () => {
      missed = pair.differing();
      mapped.push(await backup.statistic('vm', 'pages_4k'));
    },
    afterLoad: async () => {
      mapped.push(await backup.statistic('vm', 'pages_4k'));
      written = pair.differing();
      logged = await backup.collect();
      // The next checkpoint no longer finds them in the log.
      copyPages(primary.ramPath, backup.ramPath, logged);
    },
  });
  const remapped = { primary: await primary.ask('peek'), backup: await backup.ask('peek') };

  const before = await backup.statistic('vcpu', 'pf_taken');
  const pages = Number(await backup.ask('read'));
  const faults = (await backup.statistic('vcpu', 'pf_taken')) - before;
  const read = { pages, faults, dirty: (await pair.checkpoint()).pages };
  return { nestedPaging: hasNestedPaging(), mapped, missed, written, logged, read, remapped };
}
