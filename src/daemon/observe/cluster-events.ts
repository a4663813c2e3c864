/** The wording of failovers, boots, halts and changes of protection, for the journal and `guard.notify`. */
import type { EventRecord } from '../../api/admin/events.js';
import type { NodeId } from '../../consensus/types.js';
import type { Announcement } from '../../guest/announcements.js';
import type { HaltCause, Verdict } from '../../guest/verdict.js';

const halts: Readonly<Record<HaltCause, string>> = {
  reset: 'the guest is rebooting',
  poweroff: 'the guest has powered off',
  cut: 'its power was cut',
};

export interface Circumstances {
  /** This replica's QEMU starts empty, and receives a running guest from libvirt. */
  readonly awaitsGuest: boolean;
  readonly isOnOneMachine: boolean;
}

export function clusterEvent(
  event: Announcement,
  names: readonly string[],
  self: NodeId,
  view: number,
  { awaitsGuest, isOnOneMachine }: Circumstances,
): EventRecord {
  const node = names[self] ?? '';
  const migrates = event.type === 'boot' && awaitsGuest;
  const [detail, reason] = migrates
    ? [`the running VM migrates to ${node}`, 'it is handed over by libvirt']
    : wording(event, names, node, isOnOneMachine ? 'replica' : 'host');
  const alarming = event.type === 'unprotected' || event.type === 'degraded';
  return {
    at: new Date().toISOString(),
    node,
    view,
    source: 'cluster',
    scope: 'service',
    severity: alarming ? 'recoverable' : 'corrected',
    detail,
    decision: migrates ? 'migration' : event.type,
    reason,
    afterMs: 0,
  };
}

function wording(
  event: Announcement,
  names: readonly string[],
  node: string,
  unit: 'replica' | 'host',
): [detail: string, reason: string] {
  switch (event.type) {
    case 'failover':
      return [`${node} serves the VM`, `it took over from ${names[event.from]}`];
    case 'boot':
      return [`the VM boots on ${node}`, event.reason];
    case 'halt':
      return ['the VM has halted', halts[event.cause]];
    default: {
      const count = event.verdict?.tolerated ?? 0;
      const detail = `the VM tolerates ${count === 0 ? 'no' : count} ${unit} failure${count > 1 ? 's' : ''}`;
      return [
        detail,
        event.verdict === null ? `${node} reaches no primary` : standings(event.verdict, names),
      ];
    }
  }
}

function standings({ members, outage, disksDiffer }: Verdict<NodeId>, names: readonly string[]): string {
  return [
    members.map(({ node, standing }) => `${names[node]} ${standing}`).join(', '),
    ...(disksDiffer ? [`DISKS_DIFFER on ${disksDiffer.map((node) => names[node]).join(', ')}`] : []),
    ...(outage === null ? [] : [`not serving (${outage})`]),
  ].join('; ');
}
