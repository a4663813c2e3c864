/** What `vm.backups` means for the rest of a configuration, and how status reports it. */
import type { BackupMode } from '../../backups/mode.js';
import { bounds } from '../../lib/bounds.js';
import { policyOf } from '../../lib/release-mode.js';
import type { BackupSetting } from '../../lib/release-mode.js';
import type { RepairTotals, StreamTotals } from '../../lib/stream-totals.js';
import type { ClusterConfig } from './config.js';
import type { QemuVmConfig } from './vm-config.js';

export type BackupsStatus = BackupMode & {
  readonly setting: BackupSetting;
  /** The members whose guests are passive now. */
  readonly passive: readonly string[];
  readonly stream: StreamTotals;
  /** Absent before protocol 14. */
  readonly repairs?: RepairTotals;
};

/** `auto` has a choice only where output can leave by comparison, and has to wait for it. */
export function backupsOf({ vm, output }: ClusterConfig): BackupSetting {
  const setting = (vm.kind === 'qemu' ? vm.backups : undefined) ?? 'active';
  if (setting !== 'auto') return setting;
  return ({ immediate: 'active', compared: 'auto', synchronised: 'passive' } as const)[policyOf(output)];
}

/** Whether members have rings for the checkpoint stream. They must agree on it, also with those of earlier releases. */
export function hasStream(config: ClusterConfig): boolean {
  return backupsOf(config) !== 'active' || policyOf(config.output) === 'compared';
}

/** The budget of one checkpoint. */
export function stagingMiBOf({ memoryMiB }: Pick<QemuVmConfig, 'memoryMiB'>): number {
  const share = Math.floor(memoryMiB / bounds.stagingParts);
  return Math.min(Math.max(share, bounds.stagingMinMiB), bounds.stagingMaxMiB);
}
