/** The findings of `falcon doctor` on running members that the primary does not count on. */
import { verdictOf } from '../../api/admin/protection.js';
import type { StatusRow } from '../../api/admin/status.js';
import { type UnreadyCode, unreadyTexts } from '../../health/faults.js';
import { findingOf, type Finding } from '../../lib/finding.js';
import { primaryOf } from '../replicas.js';

export const readinessRemedies: Readonly<Record<UnreadyCode, string>> = {
  QEMU_HUNG: 'Falcon restarts it once another member is in sync; see falcon events',
  LOG_VOLUME_FAILED: "check the device and the mount of its node directory, and the host's kernel log",
  IMAGE_VOLUME_FAILED: "check the device and the mount of its disk images, and the host's kernel log",
  LAN_LINK_DOWN:
    "check the host's bridge, its NIC and the switch port on the VM's LAN, and the tap with systemctl status 'falcon-taps@*'. With STP, a new port is blocked for 30 s: see bridge link",
  IMAGE_VOLUME_FULL: 'free space on the file system of its disk images',
  LOG_VOLUME_FULL: 'free space on the file system of its node directory',
  CHECKPOINT_OVERDUE:
    "a disk request or the guest's swtpm hangs, or QEMU was stopped through its monitor; see its qemu.log",
  CHECKPOINT_UNLOADABLE:
    'its log has the reason (journalctl -u falcond@CLUSTER, or falcond.log). Falcon resyncs it; if that fails on all backups, run falcon reboot',
  ADOPTION_BLOCKED:
    'falcon health has the cause. falcon discard --force ends the guest, whose memory is then lost',
  TPM_LOST: 'Falcon replaces the guest once another member serves; if none can, run falcon reboot',
  LOG_LAGGING:
    "its replication link or its log's disk is too slow for the VM's input; it counts again once it has caught up",
  MACHINE_DIFFERS:
    'falcon status says why it has not applied a change; if it lacks a CD-ROM image, run falcon cdrom insert again',
  PEER_LINK_DOWN: "check the host's NIC, switch port and firewall on the replication network",
};

export function readinessFindings(rows: readonly StatusRow[]): Finding[] {
  const primary = primaryOf(rows);
  return (primary === null ? [] : verdictOf(primary).members).flatMap(({ node, reason }): Finding[] => {
    if (reason === undefined || reason.code === 'CPU_MISMATCH') return [];
    const found = `${node} is not ready: ${reason.detail}`;
    return [findingOf('readiness', 'warning', found, readinessRemedies[reason.code], { subject: node })];
  });
}

/** null: it is no readiness code. */
export function explainReadiness(code: string): { readonly cause: string; readonly remedy: string } | null {
  if (!Object.hasOwn(unreadyTexts, code)) return null;
  return { cause: unreadyTexts[code as UnreadyCode], remedy: readinessRemedies[code as UnreadyCode] };
}
