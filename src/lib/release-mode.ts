/** When the primary's output is released (`output.release`; docs/concepts/output-modes.md). */
export const releaseModes = ['immediate', 'compared', 'synchronised'] as const;
export type ReleaseMode = (typeof releaseModes)[number];

/** Whether backups execute the log or receive checkpoints (`vm.backups`; docs/concepts/backup-modes.md). */
export const backupSettings = ['active', 'passive', 'auto'] as const;
export type BackupSetting = (typeof backupSettings)[number];

/** `compared` wherever any port is. */
export function policyOf(output: {
  readonly release: ReleaseMode;
  readonly ports: readonly { readonly release: ReleaseMode }[];
}): ReleaseMode {
  const compares = output.ports.some(({ release }) => release === 'compared');
  return output.release === 'synchronised' && compares ? 'compared' : output.release;
}
