/** The source of state transfers for tests: member 0, with one page of memory that was equal to its peers' at op 17. */
import { transferOptions } from '../../src/transfer/defaults.js';
import { TransferSource } from '../../src/transfer/source.js';
import type { SourceSetting } from '../../src/transfer/types.js';

export function sourceWith(setting: Partial<SourceSetting> = {}): TransferSource {
  return new TransferSource(transferOptions(0), {
    key: () => new Uint8Array(32),
    machine: () => 'pc',
    ramBytes: () => 4096,
    baseOf: () => 17,
    changedSince: () => 0,
    lineageFor: () => null,
    disks: () => ({ sizes: [1], lineage: [] }),
    ...setting,
  });
}
