/**
 * The one decision for each act that can cost the VM its memory, disks or network. A caller must give a reason
 * from a closed list. If the reason is a conclusion, such as that another guest serves, the decision checks its
 * evidence. Orders, and what the caller has observed itself, such as QEMU's exit, are only recorded. No reason
 * stands for an error, a timeout or an unknown state: the caller then keeps the guest, and retries.
 *
 * docs/concepts/disruptions.md lists the reasons for operators. test/tidy/disruptions.test.ts lists the callers.
 */
import type { NodeId } from '../consensus/types.js';
import type { Fault } from '../health/faults.js';
import type { GuestMark } from '../ports/guest.js';
import type { GuestPhase, GuestReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import { runsAsVm } from './rank.js';

interface Followed {
  /** The primary that this member follows; null: none. */
  readonly primary: NodeId | null;
}

export interface ResyncSource extends Followed {
  readonly from: NodeId;
  readonly view: View;
}

type SuccessorReport = Pick<GuestReport, 'view' | 'phase' | 'conditions' | 'inSync'>;

/** Why a guest's memory is destroyed. */
export type EndReason =
  | { readonly cause: 'order'; readonly order: 'stop' | 'discard' | 'remove' }
  /** The log has a boot or halt of the VM at `op`. */
  | { readonly cause: 'superseded'; readonly op: Op }
  /** The VM has halted since the guest's boot, for a change of its virtual hardware or a rescue image. */
  | { readonly cause: 'hardware-changed' }
  /** The log or a majority's disk notes show that the primary of `view` has served. */
  | { readonly cause: 'stale'; readonly view: View }
  /** The guest has `fault`, and the primary `by` serves without it. `report`: that member's latest. */
  | ({
      readonly cause: 'replaced';
      readonly fault: Fault;
      readonly by: NodeId;
      readonly report: SuccessorReport | null;
    } & Followed)
  /** The member `from` overwrites the guest with its own, in a session that it began as the primary of `view`. */
  | ({ readonly cause: 'resync' } & ResyncSource)
  /** The log no longer has entries that the guest has yet to execute. */
  | { readonly cause: 'log-gap' }
  | { readonly cause: 'disks-changed' }
  /** QEMU has exited, or has reported that the guest cannot continue. */
  | { readonly cause: 'dead'; readonly detail: string }
  | { readonly cause: 'halted' }
  /** The guest has never run, or holds a part of a checkpoint. */
  | { readonly cause: 'no-state'; readonly detail: string }
  /** The guest has lost its daemon, and only a primary's guest can be adopted. */
  | { readonly cause: 'not-adoptable' }
  | { readonly cause: 'host-shutdown' };

/** Why the VM is powered off or booted. `inSync`: the members whose guests could continue it instead. */
export type PowerReason =
  | { readonly cause: 'order'; readonly order: 'down' | 'reboot' | 'reset' }
  | { readonly cause: 'host-shutdown'; readonly inSync: readonly NodeId[] }
  /** The service fails in every guest, and `guard.service.restarts` allows a reboot. */
  | { readonly cause: 'service-failed' }
  /** No reachable member has an in-sync guest (succession.ts). */
  | { readonly cause: 'no-guest'; readonly inSync: readonly NodeId[] };

/** Why a member's disks may no longer boot the VM. */
export type RevokeReason =
  | { readonly cause: 'images-changed'; readonly change: string }
  /** An operator has given the member other disks, while the VM runs on another member. */
  | { readonly cause: 'moved' }
  /** Other members have recorded later progress of this member than it has itself. */
  | { readonly cause: 'rolled-back' }
  /** The primary's disks are being written over them, or that was interrupted. */
  | { readonly cause: 'resync' }
  /** A resync cannot stage its pages, and would have to write in place. */
  | { readonly cause: 'staging-failed'; readonly isFull: boolean; readonly isBootable: boolean }
  /** The primary is about to release output that the backups' disks lack. */
  | { readonly cause: 'serves-alone'; readonly whenUnprotected: 'serve' | 'hold' };

/** Why a guest is stopped for good and cut off from its network, with its memory kept. */
export type FreezeReason =
  /** QEMU has reported a panic, an expired watchdog, or a memory failure that has frozen the guest. */
  | { readonly cause: 'dead'; readonly detail: string }
  | { readonly cause: 'fault'; readonly detail: string; readonly inSync: readonly NodeId[] }
  | { readonly cause: 'service-failed'; readonly detail: string };

export interface GuestFacts {
  readonly phase: GuestPhase;
  readonly bootOp: Op;
  readonly mark: GuestMark | null;
}

export type Disruption =
  /** `guest` is null if there is no daemon to ask. */
  | { readonly act: 'end-guest'; readonly reason: EndReason; readonly guest: GuestFacts | null }
  | { readonly act: 'power-button' | 'power-cut' | 'boot'; readonly reason: PowerReason }
  | { readonly act: 'revoke-disks'; readonly reason: RevokeReason }
  | { readonly act: 'freeze'; readonly reason: FreezeReason };

export interface DisruptionRecord {
  readonly act: Disruption['act'];
  readonly cause: Disruption['reason']['cause'];
  /** The reason for operators. It refers to members as `replica N`. */
  readonly text: string;
  readonly allowed: boolean;
}

export type RecordDisruption = (record: DisruptionRecord) => void;

/** Returns whether the act may be carried out, and passes the decision to `record` for the journal. */
export function decideDisruption(disruption: Disruption, record: RecordDisruption): boolean {
  const [allowed, text] = judge(disruption);
  record({ act: disruption.act, cause: disruption.reason.cause, text, allowed });
  return allowed;
}

type Judgement = readonly [allowed: boolean, text: string];

function judge(disruption: Disruption): Judgement {
  switch (disruption.act) {
    case 'end-guest':
      return judgeEnd(disruption.reason, disruption.guest);
    case 'revoke-disks':
      return judgeRevocation(disruption.reason);
    case 'freeze':
      return judgeFreeze(disruption.reason);
    default:
      return judgePower(disruption.act, disruption.reason);
  }
}

const stateless: readonly GuestPhase[] = ['absent', 'booting', 'receiving', 'applying'];

const endOrders = {
  stop: 'an operator has stopped the replica',
  discard: 'an operator has discarded it',
  remove: 'an operator has removed or replaced the member',
} as const;

function judgeEnd(reason: EndReason, guest: GuestFacts | null): Judgement {
  switch (reason.cause) {
    case 'order':
      return [true, endOrders[reason.order]];
    case 'superseded':
      return [guest !== null && reason.op >= guest.bootOp, `the VM has booted or halted at op ${reason.op}`];
    case 'hardware-changed':
      return [true, 'the VM has halted for a change of its hardware'];
    case 'stale':
      return [reason.view > (guest?.mark?.view ?? 0), `another guest has served in view ${reason.view}`];
    case 'replaced': {
      const { fault, by, report, primary } = reason;
      const serves = by === primary && report !== null && runsAsVm(by, report);
      return [serves && isNotNewer(guest, report.view), `${fault}, and replica ${by} serves`];
    }
    case 'resync': {
      const { from, view, primary } = reason;
      return [
        from === primary && isNotNewer(guest, view),
        `it is resynced from the primary, replica ${from}`,
      ];
    }
    case 'log-gap':
      return [true, 'GUEST_BEHIND: the log no longer has input that it lacks'];
    case 'disks-changed':
      return [true, 'its disk images have been changed from outside'];
    case 'dead':
      return [true, reason.detail];
    case 'halted':
      return [guest?.phase === 'halted', 'it has reset itself or powered off'];
    case 'no-state':
      return [guest !== null && stateless.includes(guest.phase), `it has no state: ${reason.detail}`];
    case 'not-adoptable':
      return [guest?.mark === null, "it has lost its daemon, and is not the primary's"];
    case 'host-shutdown':
      return [true, 'its host shuts down'];
  }
}

/** Whether the guest is known not to have served after `view`. An unknown mark counts as the promised view. */
function isNotNewer(guest: GuestFacts | null, view: View): boolean {
  return guest !== null && (guest.mark?.view ?? 0) <= view;
}

function judgePower(act: 'power-button' | 'power-cut' | 'boot', reason: PowerReason): Judgement {
  switch (reason.cause) {
    case 'order':
      return [reason.order !== 'reboot' || act === 'power-button', `an operator ran falcon ${reason.order}`];
    case 'host-shutdown':
      return [reason.inSync.length === 0, 'its host shuts down, and no other member can take over'];
    case 'service-failed':
      return [act === 'boot', 'no guest responds correctly'];
    case 'no-guest':
      return [reason.inSync.length === 0, 'no in-sync guest is left'];
  }
}

function judgeRevocation(reason: RevokeReason): Judgement {
  switch (reason.cause) {
    case 'images-changed':
      return [true, `an image is ${reason.change}`];
    case 'moved':
      return [true, 'an operator ran falcon disk move'];
    case 'rolled-back':
      return [true, "the cluster has recorded a later state of this member's storage"];
    case 'resync':
      return [true, 'a resync writes to them in place'];
    case 'staging-failed':
      return [reason.isFull || !reason.isBootable, 'a resync cannot stage its pages beside them'];
    case 'serves-alone':
      return [reason.whenUnprotected === 'serve', 'no backup is in sync, and the primary serves alone'];
  }
}

function judgeFreeze(reason: FreezeReason): Judgement {
  return [reason.cause !== 'fault' || reason.inSync.length > 0, reason.detail];
}
