/**
 * The types of a fleet: its log entries, and the state that follows from them. All members of the manager
 * apply the same entries to the same state, so nothing depends on which member applies them, or when. Even
 * time comes from the entries.
 */
import type { Milliseconds } from '../consensus/types.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { HostState } from './host-states.js';

/** Where an entry stands in the log. An action that it has ordered carries it, and agents refuse what is older than they have seen. */
export interface Token {
  readonly view: View;
  readonly op: Op;
}

export const providers = ['kvm', 'simulator'] as const;
export type Provider = (typeof providers)[number];

export const scopeKinds = ['zone', 'cluster', 'host'] as const;
export type ScopeKind = (typeof scopeKinds)[number];

/** What a switch or a setting is for; null: all hosts. */
export type Scope = { readonly kind: ScopeKind; readonly name: string } | null;

export interface HostSpec {
  readonly name: string;
  readonly zone: string;
  /** Hosts of a cluster can take each other's VMs over, and are each other's neighbours. */
  readonly cluster: string;
  /** What fails together: a VM has no two replicas in one rack if there are others. */
  readonly rack: string;
  readonly provider: Provider;
  /** How the host is reached: by ssh (kvm), or the file with its script (simulator). */
  readonly reach: string;
  /** Its address on the replicas' network. */
  readonly address: string;
  /** Its BMC, as a URL without a password; null: it has none, and is never fenced. */
  readonly power: string | null;
  /** The BMC's password, encrypted; null: it needs none. */
  readonly password: string | null;
  /** For guests. */
  readonly memoryMiB: number;
  /** Absent: only memory is counted. */
  readonly capacity?: Capacity | undefined;
}

export interface Capacity {
  /** No VM with more vCPUs is placed there. */
  readonly cpus: number;
  /** Of all its guests together. */
  readonly vcpus: number;
  /** For disk images and logs. */
  readonly diskMiB: number;
}

/** Of each replica, besides the guest's memory. */
export interface Needs {
  /** Of the checkpoint stream. */
  readonly stagingMiB: number;
  /** Only during a resync, so the VMs of a host share it. */
  readonly resyncMiB: number;
  readonly cpus: number;
  readonly diskMiB: number;
}

export interface VmSpec {
  readonly name: string;
  /** Of its Falcon cluster: /var/lib/falcon/CLUSTER on its hosts. */
  readonly cluster: string;
  readonly memoryMiB: number;
  /** Absent: only its memory is counted. */
  readonly needs?: Needs | undefined;
  /** Its replicas are in different ones, as far as there are any. */
  readonly spread: 'rack' | 'zone';
  /** Of a VM with one replica: its falcon.json, by which another host can start it. null: no other host can. */
  readonly home: string | null;
  readonly members: readonly VmPlace[];
}

export interface VmPlace {
  readonly node: string;
  readonly host: string;
}

/**
 * A member's state:
 * - serves: it serves clients.
 * - whole: it is eligible for a failover, or is a spare of a fully protected VM.
 * - filling: it runs, and has no consistent guest yet.
 * - away: the other members cannot reach it.
 * - stopped: it runs, and the VM is deliberately powered off.
 */
export const memberStates = ['serves', 'whole', 'filling', 'away', 'stopped'] as const;
export type MemberState = (typeof memberStates)[number];

/**
 * What a host's neighbours observe:
 * - active: the host or its VMs are running.
 * - inactive: they are not.
 * - silent: nothing answers, but the neighbours share nothing with the host that would prove a failure.
 * - unknown: there is no result.
 */
export type Activity = 'active' | 'inactive' | 'silent' | 'unknown';

/** The power state that a BMC reports. */
export type Power = 'on' | 'off' | 'unknown';

/** What an operator asks for. */
export type Order =
  | { readonly type: 'add-host'; readonly host: HostSpec }
  | { readonly type: 'remove-host'; readonly host: string }
  | { readonly type: 'add-vm'; readonly vm: VmSpec }
  | { readonly type: 'remove-vm'; readonly vm: string }
  | { readonly type: 'switch'; readonly scope: Scope; readonly on: boolean }
  /** null: inherit from a wider scope. */
  | { readonly type: 'set'; readonly scope: Scope; readonly name: string; readonly value: number | null }
  | { readonly type: 'maintain'; readonly host: string; readonly on: boolean };

/** What the primary has found out. */
export type Finding =
  | {
      readonly type: 'health';
      readonly host: string;
      readonly passed: boolean;
      readonly detail: string;
      /** Differs after each start of the host; null: not known. */
      readonly boot: string | null;
    }
  | {
      readonly type: 'activity';
      readonly host: string;
      readonly activity: Activity;
      readonly detail: string;
    }
  /** The outcome of a power action, and the last state that the BMC reported. */
  | {
      readonly type: 'power';
      readonly host: string;
      readonly token: Token;
      readonly done: boolean;
      readonly says: Power;
      readonly detail: string;
    }
  /** An action on a host's power was not begun, because another look spoke against it: `activity`. */
  | {
      readonly type: 'spared';
      readonly host: string;
      readonly token: Token;
      readonly activity: Activity;
      readonly detail: string;
    }
  | {
      readonly type: 'vm-seen';
      readonly vm: string;
      readonly members: readonly (VmPlace & { readonly state: MemberState })[];
    }
  /** How giving a VM another member has ended. `mayRun`: it was not done, as far as is known, and the member may run there. */
  | {
      readonly type: 'moved';
      readonly vm: string;
      readonly token: Token;
      readonly done: boolean;
      readonly mayRun: boolean;
      readonly detail: string;
    };

export type FindingOf<Type extends Finding['type']> = Extract<Finding, { readonly type: Type }>;

export function isSameToken(a: Token, b: Token): boolean {
  return a.view === b.view && a.op === b.op;
}

export type FleetCommand =
  | { readonly type: 'order'; readonly id: string; readonly order: Order }
  | Finding
  | { readonly type: 'tick' };

/** The complete list. A member that reads another type knows that its state is incomplete. */
export const commandTypes: readonly FleetCommand['type'][] = [
  ...(['order', 'health', 'activity', 'power', 'spared', 'vm-seen', 'moved', 'tick'] as const),
];

export interface FleetEntry {
  /** One more than that of the entry before: one that does not follow changes nothing. */
  readonly sequence: number;
  /** Since the entry before, on the clock of the primary that made this one. */
  readonly elapsedMs: Milliseconds;
  readonly commands: readonly FleetCommand[];
}

export interface HostRecord extends HostSpec {
  state: HostState;
  since: Milliseconds;
  why: string;
  /** null: it was never asked. */
  healthy: boolean | null;
  /** In fleet time: the first check that it has failed since it was well; null: it has failed none. */
  silentSince: Milliseconds | null;
  boot: string | null;
  maintained: boolean;
  /** Answers of its neighbours, how many of them saw no activity, and how often nothing could be decided since it was well. */
  samples: { taken: number; failed: number; vain: number };
  /** Resets since it was well. */
  resets: number;
  /** Attempts at its BMC since the last successful one. */
  attempts: number;
  /** What the state waits for; null: for nothing that time brings. */
  dueAt: Milliseconds | null;
  action: HostAction | null;
}

export interface HostAction {
  readonly kind: 'reset' | 'off';
  readonly token: Token;
  /** The first is 1. */
  readonly attempt: number;
}

export interface MemberRecord extends VmPlace {
  state: MemberState;
  since: Milliseconds;
}

export interface VmRecord extends Omit<VmSpec, 'members'> {
  members: MemberRecord[];
  action: VmAction | null;
  /** In which run of its host the member that serves was seen first. */
  boot: string | null;
  /** Why it has too few replicas, and none is being created; null: it has enough, or one is. */
  lacks: string | null;
  /** After an attempt that failed. */
  restUntil: Milliseconds;
  /**
   * Hosts on which a new replica has failed lately, and the last such failure; null: none since all members
   * were in sync.
   */
  avoids: string[];
  /** When those are tried again, since there is no other; null: there may be. */
  forgivenAt: Milliseconds | null;
  failure: { readonly node: string; readonly text: string } | null;
}

/**
 * The member `node` gets the host `to`. replace: `from` is gone, or is `to` and starts it again. move: `from`
 * is healthy, and ends its replica first. restart: the VM has this member alone, and it runs nowhere: `from`
 * is switched off, or has rebooted and is `to`.
 */
export interface VmAction {
  readonly kind: 'replace' | 'move' | 'restart';
  readonly node: string;
  readonly from: string;
  readonly to: string;
  readonly token: Token;
}

/** A line of the fleet's story. */
export interface FleetNote {
  readonly subject: 'fleet' | 'host' | 'vm';
  readonly name: string;
  readonly text: string;
}

/** What an order has come to; null: it is done. */
export type Refusal = string | null;
