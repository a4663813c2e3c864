/** What the VM or a replica is waiting for, as text for progress reports and status. */
import { memberIn } from '../../api/admin/protection.js';
import type { AwaitedMember, BootWaitStatus, ReplicaStatus } from '../../api/admin/status.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import type { StepStatus } from '../../lib/step-status.js';
import { formatBytes, formatDuration } from '../../lib/units.js';

/** Why no guest runs, and what an operator can do. */
export function bootWaitLines(
  directory: string,
  { node, bootWait: wait, protection }: ReplicaStatus,
): string[] {
  if (wait === null || protection?.outage === 'stopped') return [];
  if (wait.members.length === 0) {
    const again = wait.boots === 0 ? '' : `; the last ${wait.boots} boots failed early`;
    return ['', `${node} is primary, and no guest runs: the VM boots at ${wait.bootAt ?? 'once'}${again}`];
  }
  const names = listed(wait.members.map(({ name }) => name));
  const follows = (name: string): boolean => protection != null && memberIn(protection, name).votes;
  if (wait.members.every(({ name }) => follows(name))) return ['', ...lostStateLines(directory, node, wait)];
  return [
    '',
    wait.guest === 'behind'
      ? `${node} is primary, and only out-of-sync guests are left since ${wait.since}: ${names} may have the newest state`
      : `${node} is primary, and no guest has run since ${wait.since}: ${names} may have the newest state`,
    ...wait.members.map((member) => `  ${awaitedLine(member)}`),
    `  The VM resumes when ${names} can be reached.`,
    ...(wait.bootAt === null ? [] : [`  Otherwise it boots from in-sync disks at ${wait.bootAt}.`]),
    `  If that state is lost for good, ${wait.guest === 'behind' ? 'resume from an out-of-sync guest' : 'boot the VM'}, which may lose acknowledged writes: ${falconCommand('boot', directory)}`,
  ];
}

/** The awaited members are back without the newest state, so waiting longer does not help. */
function lostStateLines(
  directory: string,
  node: string,
  { since, guest, members }: BootWaitStatus,
): string[] {
  const lost = (member: AwaitedMember): string =>
    member.disks === null ? `${member.name}: connected, but its in-sync guest is gone` : awaitedLine(member);
  return [
    `${node} is primary, and the VM has waited since ${since}: no member can prove that it has the newest state`,
    ...members.map((member) => `  ${lost(member)}`),
    guest === 'behind'
      ? `  To resume from an out-of-sync guest, which may lack acknowledged writes: ${falconCommand('boot', directory)}`
      : `  Put the right disks back. Or choose a NODE whose disks may lack acknowledged writes: ${falconCommand('boot', directory, '--from', 'NODE')}`,
  ];
}

export function awaitedNames({ bootWait }: ReplicaStatus): string[] {
  return bootWait?.members.map(({ name }) => name) ?? [];
}

export function awaitedLine({ name, connected, trouble, wholeAt, disks, showsGuest }: AwaitedMember): string {
  if (showsGuest === true) return `${name}: its falcond is unreachable, but its host still has the guest`;
  if (disks === 'outdated')
    return `${name}: its disks are outdated: consistent, but not the disks or the generation that the cluster recorded (restored or swapped?)`;
  if (disks !== null && disks !== 'whole')
    return `${name}: connected, but its disks are ${disks === 'empty' ? 'empty' : 'inconsistent: a resync was interrupted'}`;
  const why =
    trouble === null
      ? 'not connected since the primary started'
      : `${trouble.code}: ${trouble.detail}, since ${trouble.at}`;
  const whole =
    wholeAt === null
      ? 'no report of its guest since the primary started'
      : `its guest last ran at ${wholeAt} (${formatDuration(Date.now() - Date.parse(wholeAt))} ago)`;
  return `${name}: ${connected ? 'connected, without a guest that is known to be in sync' : why}; ${whole}`;
}

/** null: no resync waits for its turn. */
export function queuedText(primary: ReplicaStatus | null): string | null {
  const names = primary?.sync.queued;
  return names === undefined ? null : `the resync of ${listed(names)} is queued behind other VMs`;
}

/** Of the resync that the primary runs or has queued; null: there is none. */
export function syncStatus(primary: ReplicaStatus | null, step = 'syncing'): StepStatus | null {
  const active = primary?.sync.active ?? null;
  if (active === null) return queuedText(primary);
  const { progress = null } = active;
  return progress === null ? `${step} ${active.peer}` : { ...progress, step: `${step} ${active.peer}` };
}

type ActiveSync = NonNullable<ReplicaStatus['sync']['active']>;

/** Like `, 40 % of 2 GiB, 300 MiB/s, 4 s left`; empty: it is not known. */
export function progressText(active: ActiveSync): string {
  const { progress = null } = active;
  if (progress === null) return '';
  const { bytes, ofBytes, leftMs } = progress;
  const rate = formatBytes((1000 * (ofBytes - bytes)) / Math.max(leftMs, 1));
  return `, ${Math.floor((100 * bytes) / ofBytes)} % of ${formatBytes(ofBytes)}, ${rate}/s, ${formatDuration(leftMs)} left`;
}

/** null: the primary runs no resync whose progress is known. */
export function resyncText({ sync: { active } }: ReplicaStatus): string | null {
  return active?.progress == null ? null : `resyncing ${active.peer}${progressText(active)}`;
}
