/** What the VM or a replica is waiting for, as text for progress reports and status. */
import { memberIn } from '../api/protection.js';
import type { AwaitedMember, BootWaitStatus, DiskProgressStatus, ReplicaStatus } from '../api/status.js';
import { formatBytes, formatDuration } from '../lib/units.js';

/** Why no guest runs, and what an operator can do. */
export function bootWaitLines({ node, bootWait: wait, protection }: ReplicaStatus): string[] {
  if (wait === null || protection?.outage === 'stopped') return [];
  if (wait.members.length === 0) {
    const again = wait.boots === 0 ? '' : `; ${wait.boots} boots in a row have ended soon`;
    return ['', `${node} leads, and no guest runs: one is booted at ${wait.bootAt ?? 'once'}${again}`];
  }
  const names = wait.members.map(({ name }) => name).join(' and ');
  const follows = (name: string): boolean => protection != null && memberIn(protection, name).votes;
  if (wait.members.every(({ name }) => follows(name))) return ['', ...lostStateLines(node, wait)];
  return [
    '',
    wait.guest === 'behind'
      ? `${node} leads, and no guest speaks since ${wait.since}: those that are left may lack what clients know, and ${names} may have a better one`
      : `${node} leads, and no guest runs since ${wait.since}: ${names} may have the last whole copy`,
    ...wait.members.map((member) => `  ${awaitedLine(member)}`),
    wait.guest === 'behind'
      ? `  The VM goes on when ${names} can be reached. If that copy is lost, falcon boot lets the newest of them speak.`
      : `  The VM goes on when ${names} can be reached. If that copy is lost, falcon boot boots the VM anew.`,
  ];
}

/** The awaited members are back without the newest state, so waiting longer does not help. */
function lostStateLines(node: string, { since, guest, members }: BootWaitStatus): string[] {
  const lost = (member: AwaitedMember): string =>
    member.disks === null ? `${member.name}: connected, but its in-sync guest is gone` : awaitedLine(member);
  return [
    `${node} leads, and the VM waits since ${since}: no member can prove that it has the newest state`,
    ...members.map((member) => `  ${lost(member)}`),
    guest === 'behind'
      ? '  falcon boot resumes from an out-of-sync guest, which may lack acknowledged writes.'
      : '  Put the right disks back, or choose disks with falcon boot --from NODE. They may lack acknowledged writes.',
  ];
}

export function awaitedLine({ name, connected, trouble, wholeAt, disks }: AwaitedMember): string {
  if (disks === 'outdated')
    return `${name}: its disks are outdated: consistent, but not the disks or the generation that the cluster recorded (restored or swapped?)`;
  if (disks !== null && disks !== 'whole')
    return `${name}: it is there, and its disks are ${disks === 'empty' ? 'empty' : 'a mixture: a copy was under way'}`;
  const why =
    trouble === null
      ? 'not met since the primary was started'
      : `${trouble.code}: ${trouble.detail}, since ${trouble.at}`;
  const whole =
    wholeAt === null
      ? 'the primary has not heard of its guest since it was started'
      : `its guest was whole at ${wholeAt} (${formatDuration(Date.now() - Date.parse(wholeAt))} ago)`;
  return `${name}: ${connected ? 'connected, without a guest that is known to be in sync' : why}; ${whole}`;
}

/** Of a session that is at the disks; empty: it is not. */
export function diskProgressText(disks: DiskProgressStatus | null): string {
  if (disks === null) return '';
  const percent = Math.floor((100 * disks.bytes) / disks.ofBytes);
  const rate = formatBytes((1000 * (disks.ofBytes - disks.bytes)) / Math.max(disks.leftMs, 1));
  return `, ${percent} % of ${formatBytes(disks.ofBytes)} of disks, ${rate}/s, ${formatDuration(disks.leftMs)} to go`;
}
