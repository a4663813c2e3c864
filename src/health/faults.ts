/** All that can be wrong with a member that is alive, and how bad each is. The fields of the protocol are encodings of these. */
import type { GuestCondition, GuestReport, MemberFault } from '../wire/engine-mail.js';

/** An in-sync member with an impairment serves only if all others have one as bad. */
export const impairments = { none: 0, cannotWrite: 1, cutOff: 2, blocked: 3 } as const;

/** In order of severity, the least first. */
const table = {
  /** Another member does not receive from it. */
  PEER_LINK_DOWN: impairments.none,
  /** Its host has had an error lately. */
  HOST_DEGRADED: impairments.none,
  /** Its host has had a fatal error, and its guest may be about to freeze. */
  HOST_FAILING: impairments.none,
  /** Its service does not respond, or responds wrongly. That may be so in every guest. */
  SERVICE_SUSPECTED: impairments.none,
  /** Other guests contradict its output. */
  PRIMARY_DIVERGED: impairments.none,
  /** Clients' frames reach other members only. */
  LAN_SILENT: impairments.none,
  GUEST_PANICKED: impairments.none,
  /** Its guest has outlived its daemon. If that continues, translated connections are reset and all others resynced. */
  GUEST_ADOPTED: impairments.cannotWrite,
  LOG_VOLUME_FULL: impairments.cannotWrite,
  IMAGE_VOLUME_FULL: impairments.cannotWrite,
  /** QEMU has paused its guest for an I/O error. A member whose volume is full would do no better. */
  DISK_FAILED: impairments.cannotWrite,
  LAN_LINK_DOWN: impairments.cutOff,
  /** It is passive, and cannot write its checkpoint. */
  CHECKPOINT_STALLED: impairments.blocked,
  /** It is passive, and its QEMU refuses the checkpoint. */
  CHECKPOINT_UNLOADABLE: impairments.blocked,
  /** Its QEMU has not taken the checkpoint that the stream asked for, and no other fault explains that. */
  CHECKPOINT_OVERDUE: impairments.blocked,
  GUEST_UNRESPONSIVE: impairments.blocked,
  GUEST_HALTED: impairments.blocked,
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

/** While it has one of these, a guest neither runs nor takes a resync. */
const stoppingFaults = ['QEMU_HUNG', 'DISK_FAILED', 'CHECKPOINT_OVERDUE', 'CHECKPOINT_UNLOADABLE'] as const;
export type StoppingFault = (typeof stoppingFaults)[number];

export function stallOf({ faults }: Faulty): StoppingFault | undefined {
  return stoppingFaults.find((fault) => faults.includes(fault));
}

/** The faults that a verdict names. */
export type UnreadyCode = MemberFault | 'PEER_LINK_DOWN' | 'LOG_LAGGING';

export const unreadyTexts: Readonly<Record<UnreadyCode, string>> = {
  QEMU_HUNG: 'its QEMU does not respond',
  LOG_VOLUME_FAILED: 'the volume of its log completes no writes',
  IMAGE_VOLUME_FAILED: 'a volume of its disk images completes no writes',
  LAN_LINK_DOWN: "its link to the VM's LAN is down",
  IMAGE_VOLUME_FULL: 'a volume of its disk images is full',
  LOG_VOLUME_FULL: 'the volume of its log is full',
  CHECKPOINT_OVERDUE: 'its QEMU completes no checkpoint',
  CHECKPOINT_UNLOADABLE: 'its QEMU cannot load the checkpoint',
  PEER_LINK_DOWN: 'another member does not receive from it',
  LOG_LAGGING: 'its log lags',
};

/** These travel in a message of their own, as an index into this list. A member announces the last one that it has. */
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
