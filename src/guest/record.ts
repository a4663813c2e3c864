/**
 * The cluster record: the VM's desired power state, the hosts of its members, the sizes of its disks, its
 * virtual hardware (shape), its CD-ROM images, the schedule of `falcon backup`, and the members' protocol.
 *
 * Only log entries change the record. The log is truncated, and is not replayed at a start, so members also
 * store the record and send it to each other. Every part of it is monotonic, so records can be merged in any
 * order.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Op, View } from '../wire/viewstamp.js';
import { laterMedia, type MediaOrder } from './media.js';
import { type ArchiveRun, later, type ScheduleOrder } from './schedule.js';
import { isLaterOrder, type ShapeOrder } from './shape.js';
import type { DesiredState, HaltCause } from './verdict.js';

export interface PowerOrder {
  /** Of two power orders, the later view wins, and within a view the higher `count`. */
  readonly view: View;
  readonly count: number;
  readonly desired: DesiredState;
  /** With `down`, and for a reboot: how long the guest has to shut down. */
  readonly graceMs: Milliseconds;
  /**
   * Falcon presses the power button of this boot for a reboot or, with `down`, because the primary's host
   * shuts down. The power-off that follows is not the guest's own choice, in whichever view it happens.
   */
  readonly pressedBootOp?: Op;
}

export interface MemberHost {
  readonly node: NodeId;
  readonly incarnation: number;
  readonly address: string;
  readonly fallbacks?: readonly string[];
  readonly port: number;
  readonly ssh: string | null;
}

export interface DiskSize {
  readonly name: string;
  readonly sizeMiB: number;
}

/** For anything that this replicated record does not contain, the configuration applies. */
export interface ClusterRecord {
  readonly power: PowerOrder;
  readonly hosts: readonly MemberHost[];
  readonly disks: readonly DiskSize[];
  readonly shape?: ShapeOrder;
  readonly media?: MediaOrder;
  readonly schedule?: ScheduleOrder;
  readonly backupRun?: ArchiveRun;
  /** All members have reported that they speak it. Absent: 14. */
  readonly protocol?: number;
}

/** The part of the record that an update of stopped disks changes with them. */
export type DiskLayout = Pick<ClusterRecord, 'disks' | 'shape'>;

/** A log entry that carries changes to the cluster record. If it has `halt`, it also stops every guest. */
export interface RecordEntry extends ClusterRecord {
  readonly halt?: HaltCause;
}

export const emptyRecord: ClusterRecord = {
  power: { view: 0, count: 0, desired: 'running', graceMs: 0 },
  hosts: [],
  disks: [],
};

/**
 * Returns the desired power state in `view`. `down` holds only in the view that ordered it, so that a cluster
 * that is started again runs its VM.
 */
export function desiredIn({ power }: ClusterRecord, view: View): DesiredState {
  return power.desired === 'down' && power.view !== view ? 'running' : power.desired;
}

/** Merges two cluster records. Returns `known` itself if `other` adds nothing to it. */
export function mergeRecords(known: ClusterRecord, other: ClusterRecord): ClusterRecord {
  const power = later(known.power, other.power)!;
  const hosts = other.hosts.filter(
    ({ node, incarnation }) =>
      !known.hosts.some((one) => one.node === node && one.incarnation >= incarnation),
  );
  const disks = other.disks.filter(
    ({ name, sizeMiB }) => !known.disks.some((one) => one.name === name && one.sizeMiB >= sizeMiB),
  );
  const shape = isLaterOrder(other.shape, known.shape) ? other.shape : known.shape;
  const [schedule, backupRun] = [
    later(known.schedule, other.schedule),
    later(known.backupRun, other.backupRun),
  ];
  const media = laterMedia(known.media, other.media);
  const protocol = (other.protocol ?? 0) > (known.protocol ?? 0) ? other.protocol : known.protocol;
  const isSame =
    protocol === known.protocol &&
    shape === known.shape &&
    media === known.media &&
    schedule === known.schedule &&
    backupRun === known.backupRun;
  if (isSame && power === known.power && hosts.length === 0 && disks.length === 0) return known;
  return {
    ...(shape && { shape }),
    ...(media && { media }),
    ...(schedule && { schedule }),
    ...(backupRun && { backupRun }),
    ...(protocol !== undefined && { protocol }),
    power,
    hosts: [...known.hosts.filter(({ node }) => !hosts.some((one) => one.node === node)), ...hosts],
    disks: [...known.disks.filter(({ name }) => !disks.some((one) => one.name === name)), ...disks],
  };
}

export function covers(record: ClusterRecord, part: ClusterRecord): boolean {
  return mergeRecords(record, part) === record;
}
