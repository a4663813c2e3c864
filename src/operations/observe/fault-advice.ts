/** Advice about the worst fault in the primary's verdict, and about warnings that leave the verdict as it is. */
import { join } from 'node:path';

import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, Slowdown } from '../../api/admin/status.js';
import type { MemberVerdict, Verdict } from '../../guest/verdict.js';
import type { UnreadyCode } from '../../health/faults.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { answered } from '../replicas.js';
import { absenceAdvice } from './absence-advice.js';
import {
  type Advice,
  checkNetwork,
  combined,
  directoryOnHosts,
  run,
  runWith,
  type Sighting,
  watch,
} from './advice.js';
import { concerns, leaderOf } from './survival.js';
import { awaitedNames } from './wait-reasons.js';

type Member = MemberVerdict<string>;

interface Fault {
  readonly sighting: Sighting;
  /** All that have it, like `h2 and h3`. */
  readonly hosts: string;
  /** The first of them. */
  readonly node: string;
  readonly serves: boolean;
}

export function lanAdvice(hosts: string): Advice {
  return { action: `Check the bridge, NIC, switch port and firewall of the VM's LAN on ${hosts}` };
}

const lastResort = ({ sighting }: Fault): Advice => ({
  action: `If this lasts, reboot the VM, which loses its memory: ${falconCommand('reboot', sighting.directory)}`,
});

/** A member counts again by itself once its fault is repaired. While the VM serves, Falcon replaces a broken guest. */
const faultAdvice: Readonly<Partial<Record<UnreadyCode | 'CPU_MISMATCH', (fault: Fault) => Advice>>> = {
  LOG_VOLUME_FULL: ({ sighting, hosts, node }) => ({
    action: `Free space on ${hosts}, in the file system of ${join(directoryOnHosts(sighting), node)}, but delete nothing in that directory`,
  }),
  IMAGE_VOLUME_FULL: ({ hosts }) => ({
    action: `Free space on ${hosts}, in the file system of the VM's disk images`,
  }),
  LOG_VOLUME_FAILED: ({ hosts }) => ({ action: `Repair the log's device or mount on ${hosts}` }),
  IMAGE_VOLUME_FAILED: ({ hosts }) => ({ action: `Repair the disk images' device or mount on ${hosts}` }),
  LAN_LINK_DOWN: ({ hosts }) => ({
    action: `${lanAdvice(hosts).action}. With STP, a new port first takes 30 s to forward`,
  }),
  PEER_LINK_DOWN: ({ sighting, hosts }) =>
    checkNetwork(sighting, `Check the replication network and the firewall of ${hosts}`),
  LOG_LAGGING: ({ hosts }) => ({ action: `Relieve the replication link and the log's disk of ${hosts}` }),
  QEMU_HUNG: ({ sighting, hosts, serves }) =>
    serves ? watch(sighting) : { action: `Check ${hosts} for a stopped QEMU process or hung storage` },
  CHECKPOINT_OVERDUE: ({ hosts }) => ({
    action: `Check ${hosts} for hung storage, a hung swtpm, or a QEMU that was paused through its monitor`,
  }),
  CHECKPOINT_UNLOADABLE: lastResort,
  TPM_LOST: (fault) => (fault.serves ? watch(fault.sighting) : lastResort(fault)),
  ADOPTION_BLOCKED: ({ sighting, hosts, serves }) =>
    serves ? watch(sighting) : { action: `Remove the obstacle to the adoption on ${hosts}` },
  MACHINE_DIFFERS: ({ sighting: { directory }, hosts }) => ({
    action:
      `If this lasts, remove the cause that ${falconCommand('status', directory)} names. To copy a missing CD-ROM image to ${hosts}: ` +
      falconCommand('cdrom insert', directory, '--iso', 'FILE'),
  }),
  CPU_MISMATCH: ({ sighting: { directory }, node }) => ({
    action:
      `Move ${node} to a host whose CPU can run the guest: ` +
      falconCommand('member replace', directory, '--node', node, '--host', 'HOST', '--stop', '--start'),
  }),
};

/** `status`: as `verdictBearer` has it. null: there is nothing to do. */
export function verdictAdvice(sighting: Sighting, status: ReplicaStatus): Advice | null {
  const verdict = verdictOf(status);
  const { outage, members } = verdict;
  const repair = (among: readonly Member[]): Advice | null => memberAdvice(sighting, status, verdict, among);
  if (outage === 'stopped') return run(sighting, 'up');
  if (outage === 'booting' || outage === 'failover' || verdict.isolation !== undefined)
    return watch(sighting);
  if (outage === 'blocked') return repair(members) ?? watch(sighting);
  if (outage === null && verdict.disksDiffer !== undefined)
    // It repairs what it can, and otherwise explains how to find out whose disk is right.
    return repair(concerns(verdict)) ?? runWith(sighting, leaderOf(status), 'verify', '--disks');
  if (outage !== 'waiting') return repair(concerns(verdict));
  const awaited = members.filter(
    ({ node, standing, reason }) =>
      awaitedNames(status).includes(node) && (standing === 'unreachable' || reason !== undefined),
  );
  return combined(waitAdvice(sighting, status), repair(awaited) ?? run(sighting, 'status'));
}

/** For a scrub that is overdue, or has found damage on every server. */
export function scrubAdvice(sighting: Sighting, status: ReplicaStatus): Advice {
  const action = 'Check the data in the guest, and restore the affected files from a backup';
  const isDamaged = (status.disks?.scrub?.lost.pages ?? 0) > 0;
  return { ...runWith(sighting, leaderOf(status), 'verify', '--disks'), ...(isDamaged && { action }) };
}

/** `falcon boot` discards state, so it is named and is never the advised command. */
function waitAdvice({ directory }: Sighting, { bootWait }: ReplicaStatus): Advice | null {
  if (bootWait === null) return null;
  const shown = bootWait.members.filter(({ showsGuest }) => showsGuest).map(({ name }) => name);
  const boot = falconCommand('boot', directory);
  if (shown.length > 0)
    return {
      action: `The guest still exists on ${listed(shown)}, and ${boot} gives up its memory and connections. To keep them, bring that falcond back`,
    };
  if (bootWait.bootAt === null) return null;
  const silent = listed(bootWait.members.map(({ name }) => name));
  return {
    action: `The VM boots from in-sync disks at ${bootWait.bootAt}, or at once with ${boot}. To keep the guest's memory, bring ${silent} back first`,
  };
}

function memberAdvice(
  sighting: Sighting,
  status: ReplicaStatus,
  { serving: serves }: Verdict<string>,
  members: readonly Member[],
): Advice | null {
  const those = (...standings: Member['standing'][]): string[] =>
    members.filter(({ standing }) => standings.includes(standing)).map(({ node }) => node);
  if (those('unreachable').length > 0) return absenceAdvice(sighting, those('unreachable'), serves);
  const unready = members.find(({ reason }) => reason !== undefined);
  if (unready?.reason !== undefined) {
    const { code } = unready.reason;
    const hosts = listed(members.filter(({ reason }) => reason?.code === code).map(({ node }) => node));
    // A newer release may report a code that this one does not know.
    return faultAdvice[code]?.({ sighting, hosts, node: unready.node, serves }) ?? run(sighting, 'doctor');
  }
  const [broken] = those('faulty', 'no-guest');
  if (broken !== undefined) return guestAdvice(sighting, broken, serves);
  if (those('syncing').length > 0) return watch(sighting);
  const [stale] = those('out-of-sync');
  return stale === undefined ? null : runWith(sighting, leaderOf(status), 'sync', '--node', stale);
}

/** A frozen guest never runs again, and is only of use for a dump once another one serves. */
function guestAdvice(sighting: Sighting, node: string, serves: boolean): Advice | null {
  const frozen = answered(sighting.rows).find((row) => row.node === node)?.guest.frozen;
  if (frozen == null || !serves) return runWith(sighting, node, 'events', '--node', node);
  return {
    action: `Repair what froze its guest (${frozen.reason}), and save that guest with falcon dump if you need it`,
    ...run(sighting, 'discard', '--node', node),
  };
}

const slowdownActions: Readonly<Record<Slowdown['code'], (hosts: string) => string>> = {
  STORAGE_SLOW: (hosts) => `Relieve or replace the storage of ${hosts}`,
  LINK_SLOW: (hosts) => `Check the replication network of ${hosts} for congestion and loss`,
  CPU_SHORTAGE: (hosts) => `Move other work off ${hosts}`,
};

export function slowdownAdvice({ rows }: Sighting, code: Slowdown['code']): Advice | null {
  const slow = answered(rows).filter(({ slowdowns }) => slowdowns.some((one) => one.code === code));
  return slow.length === 0 ? null : { action: slowdownActions[code](listed(slow.map(({ node }) => node))) };
}
