/**
 * The guest report, which the engines of two replicas exchange beside consensus, and the tags of all
 * control messages. A report is one tag byte followed by a msgpack array.
 */
import { pack } from 'msgpackr';

import { type DiskContent, diskContents } from '../lib/disks.js';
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
  /** QEMU has refused to resume it. */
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

/** The part of a report that describes the member's host. */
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
  /** A digest of its machine (src/guest/machine.ts); 0: it runs no guest. */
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
  readonly servedOp: number;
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

/** The fields in their order, each with its type. `optional` is a count, or -1. Further fields are ignored. */
const layout = Object.entries({
  ...{ bootOp: 'count', isRunning: 'flag', admittedBootOp: 'count', syncOp: 'count', isFilling: 'flag' },
  ...{ asOf: 'count', isStale: 'flag', inSync: 'optional', heard: 'count', view: 'count' },
  ...{ servedView: 'count', server: 'count', disks: 'count', levelAt: 'count', chosen: 'flag' },
  ...{ count: 'count', isStalled: 'flag', phase: 'count', conditions: 'count', recovering: 'flag' },
  ...{ servedOp: 'count', faults: 'count', reaches: 'optional', missesBeacons: 'optional' },
  ...{ wantsStretch: 'count', electedView: 'count', choseActive: 'flag', behind: 'flag', lanProven: 'flag' },
  ...{ resyncTurn: 'count', fsyncMs: 'count', faultAt: 'count', recheckedFor: 'optional', departing: 'flag' },
  ...{ bypassesLog: 'flag', machine: 'count', restarts: 'flag' },
} as const satisfies Record<keyof Encoded, string>);

/** The flags that begin with `is` repeat `phase` and `conditions`. Nobody uses them, but 0.4.0 requires them. */
type Encoded = {
  readonly [Name in keyof GuestReport]: GuestReport[Name] extends boolean ? boolean : number;
} & Readonly<Record<'isRunning' | 'isFilling' | 'isStale' | 'isStalled', boolean>>;

export function encodeGuestReport(report: GuestReport): Uint8Array {
  const { phase, conditions } = report;
  const encoded: Encoded = {
    ...report,
    isRunning: phase === 'running',
    isFilling: phase === 'receiving' || phase === 'applying',
    isStale: conditions.includes('stale') || conditions.includes('unresponsive'),
    isStalled: conditions.includes('disk-stalled'),
    disks: diskContents.indexOf(report.disks),
    phase: guestPhases.indexOf(phase),
    conditions: bitsOf(conditions, guestConditions),
    faults: bitsOf(report.faults, memberFaults),
    reaches: report.reaches ?? -1,
    missesBeacons: report.missesBeacons ?? -1,
    resyncTurn: resyncTurns.indexOf(report.resyncTurn),
    recheckedFor: report.recheckedFor ?? -1,
  };
  return Uint8Array.from([mailTags.engine, ...pack(layout.map(([name]) => encoded[name as keyof Encoded]))]);
}

/** null: malformed. */
export function decodeGuestReport(bytes: Uint8Array): GuestReport | null {
  if (bytes.length < 2 || bytes.length > reportBytesMax || bytes[0] !== mailTags.engine) return null;
  const values = unpacked(bytes.subarray(1));
  if (!Array.isArray(values)) return null;
  const fields: Record<string, unknown> = { ...noGuest };
  for (const [at, [name, type]] of layout.entries()) {
    const value: unknown = values[at];
    const fits =
      type === 'flag' ? typeof value === 'boolean' : isCount(value) || (type === 'optional' && value === -1);
    if (!fits) return null;
    if (name in noGuest) fields[name] = value;
  }
  const encoded = fields as Pick<Encoded, keyof GuestReport>;
  const [disks, phase] = [diskContents[encoded.disks], guestPhases[encoded.phase]];
  if (disks === undefined || phase === undefined || encoded.inSync >= 2 ** 32) return null;
  const orNull = (value: number): number | null => (value < 0 ? null : value);
  return {
    ...encoded,
    disks,
    phase,
    conditions: namesOf(encoded.conditions, guestConditions),
    faults: namesOf(encoded.faults, memberFaults),
    reaches: orNull(encoded.reaches),
    missesBeacons: orNull(encoded.missesBeacons),
    resyncTurn: resyncTurns[encoded.resyncTurn] ?? 'none',
    recheckedFor: orNull(encoded.recheckedFor),
  };
}

function bitsOf<Name>(names: readonly Name[], all: readonly Name[]): number {
  return names.reduce((bits, one) => bits | (1 << all.indexOf(one)), 0);
}

function namesOf<Name>(bits: number, all: readonly Name[]): Name[] {
  return all.filter((_one, bit) => ((bits >>> bit) & 1) === 1);
}

/** Whether two reports are equal, apart from the counters that grow with traffic. */
export function saysTheSame(one: GuestReport, other: GuestReport | undefined): boolean {
  const text = (report: GuestReport): string => JSON.stringify({ ...report, asOf: 0, heard: 0 });
  return other !== undefined && text(one) === text(other);
}
