/** What `vm.backups` means for the rest of a configuration, and how status reports it. */
import type { BackupMode } from '../../backups/mode.js';
import { bounds } from '../../lib/bounds.js';
import { type BackupSetting, policyOf } from '../../lib/release-mode.js';
import type { RepairTotals, StreamTotals } from '../../lib/stream-totals.js';
import type { ClusterConfig } from './config.js';
import type { QemuVmConfig } from './vm-config.js';

export type BackupsStatus = BackupMode & {
  readonly setting: BackupSetting;
  /** The members whose guests are passive now. */
  readonly passive: readonly string[];
  readonly stream: StreamTotals;
  readonly repairs: RepairTotals;
};

export interface ResolvedBackups {
  /** As configured. */
  readonly setting: BackupSetting;
  /** The kind that backups have; `auto`: the primary chooses it while the VM runs. */
  readonly kind: BackupSetting;
  /** TCP connections get flows, as active backups need. Ports with `immediate` output always get them. */
  readonly translatesConnections: boolean;
  /** A primary's input may reach its guest without a log entry. */
  readonly bypassesLog: boolean;
}

/** `auto` has a choice only where output is held, and a comparison can release it. */
const kindOfAuto = { immediate: 'active', compared: 'auto', synchronised: 'passive' } as const;

/**
 * The only interpretation of `vm.backups`. Translation and logging follow the setting and not the kind: with
 * `auto`, the log orders every frame even while the backups are passive.
 */
export function resolveBackups({ vm, output }: ClusterConfig): ResolvedBackups {
  const setting = (vm.kind === 'qemu' ? vm.backups : undefined) ?? 'active';
  return {
    setting,
    kind: setting === 'auto' ? kindOfAuto[policyOf(output)] : setting,
    translatesConnections: setting !== 'passive',
    bypassesLog: setting === 'passive',
  };
}

/** Whether members have rings for the checkpoint stream. They must agree on it. */
export function hasStream(config: ClusterConfig): boolean {
  return resolveBackups(config).kind !== 'active' || policyOf(config.output) === 'compared';
}

/** The budget of one checkpoint. */
export function stagingMiBOf({ memoryMiB }: Pick<QemuVmConfig, 'memoryMiB'>): number {
  const share = Math.floor(memoryMiB / bounds.stagingParts);
  return Math.min(Math.max(share, bounds.stagingMinMiB), bounds.stagingMaxMiB);
}
