/**
 * Every fault that a live member can have, and how severe each is. A member's reported guest phase and status
 * flags, and its fault announcements, are encodings of these faults.
 */
import type { GuestCondition, GuestReport, MemberFault } from '../wire/engine-mail.js';

/** The levels of impairment. An impaired member serves only if no in-sync member is less impaired. */
export const impairments = { none: 0, cannotWrite: 1, cutOff: 2, blocked: 3 } as const;

/** The impairment that each fault causes. The faults are in order of severity, the mildest first. */
const table = {
  /** Another member receives nothing from this member. */
  PEER_LINK_DOWN: impairments.none,
  /** The member's host has had an error recently. */
  HOST_DEGRADED: impairments.none,
  /** The member's host has had a fatal error, and its guest may be about to be frozen. */
  HOST_FAILING: impairments.none,
  /**
   * The service in the member's guest responds wrongly or not at all. The same may be true of every guest.
   */
  SERVICE_SUSPECTED: impairments.none,
  /** The output of other guests contradicts the primary's. */
  PRIMARY_DIVERGED: impairments.none,
  /** Clients' frames reach other members only. */
  LAN_SILENT: impairments.none,
  GUEST_PANICKED: impairments.none,
  /**
   * The member's guest has outlived its daemon. If that guest resumes as the VM, translated connections are
   * reset, and all other members are resynced.
   */
  GUEST_ADOPTED: impairments.cannotWrite,
  /** The guest's swtpm has exited. The guest runs on, but completes no checkpoint. */
  TPM_LOST: impairments.cannotWrite,
  LOG_VOLUME_FULL: impairments.cannotWrite,
  IMAGE_VOLUME_FULL: impairments.cannotWrite,
  /**
   * QEMU has paused the guest after an I/O error. This has the same impairment as a full volume, because a
   * member whose volume is full would do no better.
   */
  DISK_FAILED: impairments.cannotWrite,
  LAN_LINK_DOWN: impairments.cutOff,
  /** The member is a passive backup, and cannot write its checkpoint to its disks. */
  CHECKPOINT_STALLED: impairments.blocked,
  /** The member is a passive backup, and its QEMU refuses to load the checkpoint. */
  CHECKPOINT_UNLOADABLE: impairments.blocked,
  /**
   * The member's QEMU has not taken the checkpoint that the checkpoint stream requested, and no other fault
   * explains why.
   */
  CHECKPOINT_OVERDUE: impairments.blocked,
  GUEST_UNRESPONSIVE: impairments.blocked,
  GUEST_HALTED: impairments.blocked,
  /** The member's guest has outlived its daemon, and the new daemon cannot resume it yet. */
  ADOPTION_BLOCKED: impairments.blocked,
  IMAGE_VOLUME_FAILED: impairments.blocked,
  LOG_VOLUME_FAILED: impairments.blocked,
  QEMU_HUNG: impairments.blocked,
} as const;

export type Fault = keyof typeof table;
const bySeverity = Object.keys(table);

export interface Faulty {
  readonly faults: readonly Fault[];
}

export function severityOf(fault: Fault): number {
  return bySeverity.indexOf(fault);
}

export function impairmentOf({ faults }: Faulty): number {
  return faults.reduce<number>((worst, fault) => Math.max(worst, table[fault]), impairments.none);
}

/** While a member has one of these faults, its guest can neither run nor be resynced. */
const stoppingFaults = ['QEMU_HUNG', 'DISK_FAILED', 'CHECKPOINT_OVERDUE', 'CHECKPOINT_UNLOADABLE'] as const;
export type StoppingFault = (typeof stoppingFaults)[number];

export function stallOf({ faults }: Faulty): StoppingFault | undefined {
  return stoppingFaults.find((fault) => faults.includes(fault));
}

/** The faults that the primary's protection verdict gives as reasons why a member is not ready. */
export type UnreadyCode = MemberFault | 'PEER_LINK_DOWN' | 'LOG_LAGGING' | 'MACHINE_DIFFERS';

export const unreadyTexts: Readonly<Record<UnreadyCode, string>> = {
  QEMU_HUNG: 'its QEMU does not respond',
  LOG_VOLUME_FAILED: 'the volume of its log completes no writes',
  IMAGE_VOLUME_FAILED: 'a volume of its disk images completes no writes',
  LAN_LINK_DOWN: "its link to the VM's LAN is down",
  IMAGE_VOLUME_FULL: 'a volume of its disk images is full',
  LOG_VOLUME_FULL: 'the volume of its log is full',
  CHECKPOINT_OVERDUE: 'its QEMU completes no checkpoint',
  CHECKPOINT_UNLOADABLE: 'its QEMU cannot load the checkpoint',
  ADOPTION_BLOCKED: 'its guest is paused, and cannot be adopted yet',
  TPM_LOST: "its guest's swtpm has exited",
  PEER_LINK_DOWN: 'another member does not receive from it',
  LOG_LAGGING: 'its log lags',
  MACHINE_DIFFERS: "its disks, NICs or CD-ROM images differ from the primary's",
};

/**
 * The faults that are announced in a message of their own, encoded as an index into this list. A member that
 * has several announces the one that comes last here.
 */
export const announcedFaults: readonly (Fault | null)[] = [
  null,
  'HOST_DEGRADED',
  'HOST_FAILING',
  'SERVICE_SUSPECTED',
  'GUEST_PANICKED',
];

export function faultsOf({ faults, phase, conditions }: GuestReport): Fault[] {
  const has = (condition: GuestCondition): boolean => conditions.includes(condition);
  const all: Fault[] = [...faults];
  if (phase === 'halted') all.push('GUEST_HALTED');
  if (phase === 'adopted') all.push('GUEST_ADOPTED');
  if (has('resume-failed')) all.push('QEMU_HUNG');
  if (has('unresponsive')) all.push('GUEST_UNRESPONSIVE');
  if (has('disk-stalled')) all.push(has('passive') ? 'CHECKPOINT_STALLED' : 'DISK_FAILED');
  if (has('host-degraded')) all.push('HOST_DEGRADED');
  return all;
}
