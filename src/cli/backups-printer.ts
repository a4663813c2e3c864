/** The line of `falcon status` on which kind of backup applies, and why. */
import type { BackupsStatus } from '../api/config/backups.js';
import type { ReplicaStatus } from '../api/admin/status.js';

export function backupsLines({ backups, release }: ReplicaStatus): string[] {
  if (backups === undefined || release.mode === 'immediate') return [];
  const { mode, passive, stream, repairs } = backups;
  const parts = [`backups are ${mode}: ${reasonOf(backups)}`];
  if (passive.length > 0) parts.push(`passive now: ${passive.join(', ')}`);
  if (passive.length > 0 && stream.epochs > 0) {
    const pause = (stream.pauseMs / stream.epochs).toFixed(1);
    const size = Math.round(stream.bytes / stream.epochs / 1024);
    parts.push(`${stream.epochs} checkpoints, mean pause ${pause} ms, mean size ${size} KiB`);
  }
  if (mode === 'active' && repairs.count > 0) {
    const wait = ((repairs.reportMs + repairs.captureMs + repairs.sendMs) / repairs.count).toFixed(1);
    const size = Math.round(repairs.bytes / repairs.count / 1024);
    parts.push(`${repairs.count} repairs, mean time ${wait} ms, mean size ${size} KiB`);
  }
  return [parts.join('; ')];
}

function reasonOf({ mode, reason, setting }: BackupsStatus): string {
  switch (reason) {
    case 'configured':
      return setting === 'auto' ? 'output.release is synchronised' : 'set by vm.backups';
    case 'cheaper':
      return mode === 'active' ? 'they respond alike, and in time' : 'active ones cost more';
    case 'initial':
      return 'the other kind has not been tried yet';
    case 'trial':
      return 'measuring whether that costs less';
    case 'inherited':
      return 'they were under the previous primary';
    case 'unsupported':
      return 'no QEMU that supports the checkpoint stream is running';
  }
}
