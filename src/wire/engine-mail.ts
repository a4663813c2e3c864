/**
 * The guest report, which the engines of two replicas exchange beside consensus, and the tags and protocol
 * versions of all control messages. A report is one tag byte followed by a msgpack array.
 */
import { pack } from 'msgpackr';

import { diskContents } from '../lib/disks.js';
import type { DiskContent } from '../lib/disks.js';
import { isCount, unpacked } from './unpacked.js';

export const mailTags = {
  consensus: 1,
  engine: 2,
  transfer: 3,
  output: 4,
  safety: 5,
  guard: 6,
  record: 7,
  anchor: 8,
  membership: 9,
  placement: 10,
  lastSync: 11,
  verdict: 12,
  /** A heartbeat or its echo on the side channel (native/plane/replication/side_channel.cc). */
  beat: 13,
  /** On the side channel too (src/adapters/control/rdma-recovery.ts). */
  rdmaTest: 14,
  scrub: 15,
} as const;

/** The protocol that added phases and conditions, the cluster record, disk generations, concurrent sessions and passive backups. */
export const verdictProtocol = 11;

/** The protocol that added readiness, stretched leases, durable checkpoints and the last sync of the disks. */
export const readinessProtocol = 12;

/** From this protocol on, a primary sends its verdict to a member that requests it. */
export const relayProtocol = 12;

/** From this version, a relayed verdict comes with the guest's usage. */
export const usageProtocol = 14;

/** From this protocol on, the cluster record has a backup schedule. */
export const scheduleProtocol = 12;

/** From this protocol on, a change of the VM's shape can remove a disk, and a member's disks can move. */
export const diskChangeProtocol = 14;

/** From this protocol on, a configuration can name root ports with hot-plug. */
export const sparePortProtocol = 14;

/** From this protocol on, `falcon backup --stream` can send deltas. */
export const deltaBackupProtocol = 14;

/** From this protocol on, page sets are run-length encoded, and a target reports that it is still preparing. */
export const largeGuestProtocol = 12;

/** The protocol that added adopted guests, departures and the side channel. */
export const adoptionProtocol = 13;

/** From this protocol on, the target of a resync accepts several disk queries at once. */
export const diskBatchProtocol = 13;

/** From this protocol on, a replica buffers 2 MiB of a connection's input for its guest, not 512 KiB. */
export const wideWindowProtocol = 13;

/** From this protocol on, an active backup can be repaired without a session. */
export const repairProtocol = 14;

/** From this protocol on, members report their machine, and the cluster record has media and hot-plugs. */
export const machineProtocol = 14;

/** From this protocol on, a server takes part in a scrub. */
export const scrubProtocol = 15;

/**
 * Faults that a member detects locally, and that keep it from being ready. Their order is part of the
 * protocol.
 */
export const memberFaults = [
  'QEMU_HUNG',
  'LOG_VOLUME_FAILED',
  'IMAGE_VOLUME_FAILED',
  'LAN_LINK_DOWN',
  'IMAGE_VOLUME_FULL',
  'LOG_VOLUME_FULL',
  'CHECKPOINT_OVERDUE',
  'CHECKPOINT_UNLOADABLE',
  'ADOPTION_BLOCKED',
  'TPM_LOST',
] as const;
export type MemberFault = (typeof memberFaults)[number];

/** The tags of src/guest/state.ts. Their order is part of the protocol. */
export const guestPhases = [
  'absent',
  'booting',
  'running',
  'receiving',
  'applying',
  'halted',
  'quarantined',
  'adopted',
] as const;
export type GuestPhase = (typeof guestPhases)[number];

/** The conditions of a running guest. Their order is part of the protocol. */
export const guestConditions = [
  /** Its state lacks something that clients have seen. Only a checkpoint, or an operator, clears this. */
  'stale',
  /** Its service does not respond, while another guest's does. */
  'unresponsive',
  /** With `immediate` output: its output contradicts what clients have received. */
  'diverged',
  /** It is paused for a checkpoint, or has a large backlog of entries to execute. */
  'lagging',
  'disk-stalled',
  'host-degraded',
  /** A request has had no response for a while. That is no fault, and no evidence of health either. */
  'owes-response',
  /** The guard is deciding whether it is faulty. Meanwhile no checkpoint is taken from it. */
  'suspected',
  /** It may be hung, so it replaces a responsive guest only when output is blocked on that. */
  'quiet',
  /** It is being backed up, or is about to stop: other members should carry the protection. */
  'reserved',
  /** It is paused at a checkpoint of the stream, and has to be activated before it executes the log. */
  'passive',
  /** QEMU has refused to resume it. Older members ignore this and the following conditions. */
  'resume-failed',
  /** Its member leads, and has not opened its gate. */
  'failing-over',
  /** It has not finished booting, as defined by `vm.ready`. It still serves and is replicated. */
  'starting',
] as const;
export type GuestCondition = (typeof guestConditions)[number];

/** Whether a member's next resync needs a turn on its host, and has it. Their order is part of the protocol. */
export const resyncTurns = ['none', 'waiting', 'granted'] as const;
export type ResyncTurn = (typeof resyncTurns)[number];

/** The part of a report that describes the member's host. Absent before `readinessProtocol`. */
export interface HostReport {
  /** The worst first. */
  readonly faults: readonly MemberFault[];
  /** A bit mask of the members that it receives from; null: not reported. */
  readonly reaches: number | null;
  /** A bit mask of the members whose LAN beacons it misses; null: it takes no part in the LAN probe. */
  readonly missesBeacons: number | null;
  /** It knows that the VM's LAN carries the probe. */
  readonly lanProven: boolean;
  /** The lease stretch that it requests after a false alarm. */
  readonly wantsStretch: number;
  /** The last view that it won because a primary was lost; 0: none. */
  readonly electedView: number;
  /** With `vm.backups: auto`: active backups have proved cheaper. */
  readonly choseActive: boolean;
  /** `none` also for a member that takes no turns. */
  readonly resyncTurn: ResyncTurn;
  /** Its fsync latency; 0: negligible, or not reported. */
  readonly fsyncMs: number;
  /** When it detected its newest fault, in integer milliseconds of its own clock; 0: it has none. */
  readonly faultAt: number;
  /**
   * The primary's `faultAt`, once this member has repeated all its probes since learning of it; null: not
   * reported.
   */
  readonly recheckedFor: number | null;
  /** It is about to stop (src/guest/departure.ts). */
  readonly departing: boolean;
  /** As the primary, it lets input bypass the log. */
  readonly bypassesLog: boolean;
  /** A digest of its machine (src/guest/machine.ts); 0: it runs no guest, or does not report that. */
  readonly machine: number;
  /** It has the VM's guest, and restarts to add a device (src/engine/vm/hot-plug.ts). */
  readonly restarts: boolean;
}

export const noHostReport: HostReport = {
  faults: [],
  reaches: null,
  missesBeacons: null,
  lanProven: false,
  wantsStretch: 1,
  electedView: 0,
  choseActive: false,
  resyncTurn: 'none',
  fsyncMs: 0,
  faultAt: 0,
  recheckedFor: null,
  departing: false,
  bypassesLog: false,
  machine: 0,
  restarts: false,
};

export interface GuestReport extends HostReport {
  readonly phase: GuestPhase;
  readonly conditions: readonly GuestCondition[];
  /** The op of the vm-boot entry that started the guest; 0: no guest. */
  readonly bootOp: number;
  /** The vm-boot entry since which the cluster accepts input; 0: none. */
  readonly admittedBootOp: number;
  /** The vm-sync entry of the last checkpoint that the guest loaded; 0: it was booted. */
  readonly syncOp: number;
  /**
   * The newest entry that the member had processed at the time of this report. A later entry may still start
   * a guest.
   */
  readonly asOf: number;
  /** The member's in-sync set, as a bit mask; 0: no output was released since the VM booted; -1: unknown. */
  readonly inSync: number;
  /** The number of frames for the VM that the member's tap has received. */
  readonly heard: number;
  /** The view that the member follows. */
  readonly view: number;
  /** It does not vote: it is fetching a log that it lost, or is stopping. */
  readonly recovering: boolean;
  /** These fields mirror DiskNote. A VM without disks reports zeros and 'empty'. */
  readonly servedView: number;
  readonly count: number;
  /** null: the member's protocol has no such field. */
  readonly servedOp: number | null;
  readonly server: number;
  readonly chosen: boolean;
  readonly disks: DiskContent;
  readonly levelAt: number;
  readonly behind: boolean;
}

export const noGuest: GuestReport = {
  phase: 'absent',
  conditions: [],
  bootOp: 0,
  admittedBootOp: 0,
  syncOp: 0,
  asOf: 0,
  inSync: 0,
  heard: 0,
  view: 0,
  recovering: false,
  servedView: 0,
  count: 0,
  servedOp: 0,
  server: 0,
  chosen: false,
  disks: 'empty',
  levelAt: 0,
  behind: false,
  ...noHostReport,
};

const reportBytesMax = 160;
/** The number of fields before `verdictProtocol`. Members of those protocols reject any other length. */
const baseFields = 17;
/** Fields that `verdictProtocol` added. Its members ignore what follows them. */
const verdictFields = 4;

/** `protocol`: the newest that the receiver supports. */
export function encodeGuestReport(report: GuestReport, protocol: number = adoptionProtocol): Uint8Array {
  // An older member must neither rely on an adopted guest nor boot the VM in its place.
  if (report.phase === 'adopted' && protocol < adoptionProtocol)
    return encodeGuestReport({ ...report, phase: 'running', conditions: ['resume-failed'] }, protocol);
  const { phase, conditions } = report;
  const extended = protocol >= verdictProtocol;
  const fields = [
    report.bootOp,
    phase === 'running',
    report.admittedBootOp,
    report.syncOp,
    phase === 'receiving' || phase === 'applying',
    report.asOf,
    conditions.includes('stale') || conditions.includes('unresponsive'),
    report.inSync,
    report.heard,
    report.view,
    report.servedView,
    report.server,
    diskContents.indexOf(report.disks === 'outdated' && !extended ? 'partial' : report.disks),
    report.levelAt,
    report.chosen,
    report.count,
    conditions.includes('disk-stalled'),
  ];
  const mask = bitsOf(conditions, guestConditions);
  if (extended) fields.push(guestPhases.indexOf(phase), mask, report.recovering, report.servedOp ?? 0);
  if (protocol >= readinessProtocol) {
    fields.push(bitsOf(report.faults, memberFaults), report.reaches ?? -1, report.missesBeacons ?? -1);
    fields.push(report.wantsStretch, report.electedView, report.choseActive, report.behind, report.lanProven);
    fields.push(resyncTurns.indexOf(report.resyncTurn), report.fsyncMs);
    fields.push(report.faultAt, report.recheckedFor ?? -1, report.departing, report.bypassesLog);
  }
  if (protocol >= machineProtocol) fields.push(report.machine, report.restarts);
  return Uint8Array.from([mailTags.engine, ...pack(fields)]);
}

/** null: malformed. */
export function decodeGuestReport(bytes: Uint8Array): GuestReport | null {
  if (bytes.length < 2 || bytes.length > reportBytesMax || bytes[0] !== mailTags.engine) return null;
  const value = unpacked(bytes.subarray(1));
  if (!Array.isArray(value)) return null;
  const report = decodeBase(value);
  if (report === null || value.length === baseFields) return report;
  const [index, mask, recovering, servedOp] = value.slice(baseFields) as unknown[];
  const phase = isCount(index) ? guestPhases[index] : undefined;
  if (phase === undefined || !isCount(mask) || typeof recovering !== 'boolean' || !isCount(servedOp))
    return null;
  const extended = { ...report, phase, conditions: namesOf(mask, guestConditions), recovering, servedOp };
  const rest = value.slice(baseFields + verdictFields);
  return rest.length === 0 ? extended : withHost(extended, rest);
}

function withHost(report: GuestReport, fields: readonly unknown[]): GuestReport | null {
  const [faults, reaches, missesBeacons, wantsStretch, electedView, choseActive, behind, lanProven] = fields;
  // Earlier releases of the protocol omit these fields.
  const [turn, fsyncMs, faultAt, recheckedFor, departing, bypassesLog, machine, restarts] = fields.slice(8);
  if (!isCount(faults) || !isCount(wantsStretch) || !isCount(electedView)) return null;
  if (![reaches, missesBeacons].every((mask) => mask === -1 || isCount(mask))) return null;
  if (typeof choseActive !== 'boolean' || typeof behind !== 'boolean' || typeof lanProven !== 'boolean')
    return null;
  return {
    ...report,
    lanProven,
    resyncTurn: resyncTurns.find((_one, index) => index === turn) ?? 'none',
    faults: namesOf(faults, memberFaults),
    reaches: isCount(reaches) ? reaches : null,
    missesBeacons: isCount(missesBeacons) ? missesBeacons : null,
    wantsStretch,
    electedView,
    choseActive,
    behind,
    fsyncMs: isCount(fsyncMs) ? fsyncMs : 0,
    faultAt: isCount(faultAt) ? faultAt : 0,
    recheckedFor: isCount(recheckedFor) ? recheckedFor : null,
    departing: departing === true,
    bypassesLog: bypassesLog === true,
    machine: isCount(machine) ? machine : 0,
    restarts: restarts === true,
  };
}

function bitsOf<Name>(names: readonly Name[], all: readonly Name[]): number {
  return names.reduce((bits, one) => bits | (1 << all.indexOf(one)), 0);
}

function namesOf<Name>(bits: number, all: readonly Name[]): Name[] {
  return all.filter((_one, bit) => ((bits >>> bit) & 1) === 1);
}

function decodeBase(fields: readonly unknown[]): GuestReport | null {
  const [bootOp, ready, admittedBootOp, syncOp, filling, asOf, behind, inSync, heard, ...more] = fields;
  const [view, servedView, server, content, levelAt, chosen, count, stuck] = more;
  if (![ready, filling, behind, chosen, stuck].every((flag) => typeof flag === 'boolean')) return null;
  if (!isCount(bootOp) || !isCount(admittedBootOp) || !isCount(syncOp) || !isCount(asOf) || !isCount(heard))
    return null;
  if (!isCount(view) || !isCount(servedView) || !isCount(server) || !isCount(content) || !isCount(levelAt))
    return null;
  if (!isCount(count)) return null;
  const disks = diskContents[content];
  if (disks === undefined) return null;
  if (!Number.isInteger(inSync) || (inSync as number) < -1 || (inSync as number) >= 2 ** 32) return null;
  const conditions: GuestCondition[] = [];
  if (behind === true) conditions.push('stale');
  if (stuck === true) conditions.push('disk-stalled');
  const idle = bootOp > 0 ? 'booting' : 'absent';
  return {
    phase: ready === true ? 'running' : filling === true ? 'receiving' : idle,
    conditions,
    bootOp,
    admittedBootOp,
    syncOp,
    asOf,
    inSync: inSync as number,
    heard,
    view,
    recovering: false,
    servedView,
    count,
    servedOp: null,
    server,
    chosen: chosen === true,
    disks,
    levelAt,
    behind: false,
    ...noHostReport,
  };
}

/** Whether two reports are equal, apart from the counters that grow with traffic. */
export function saysTheSame(one: GuestReport, other: GuestReport | undefined): boolean {
  const text = (report: GuestReport): string => JSON.stringify({ ...report, asOf: 0, heard: 0 });
  return other !== undefined && text(one) === text(other);
}
