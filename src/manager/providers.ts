/**
 * What the manager needs of hosts, VMs and BMCs. A new kind of host is one HostProvider, and a new kind of
 * BMC one PowerControl; docs/internals/fleet.md has an example. Only one member at a time calls them, and
 * `signal` aborts a call whose result is no longer needed.
 */
import type {
  Activity,
  HostRecord,
  MemberState,
  Power,
  VmAction,
  VmPlace,
  VmRecord,
} from '../fleet/types.js';

export interface HostProvider {
  /** Resolves if the host is well, with what differs after each of its starts (null: not known). Rejects with the reason if it is not. */
  health(host: HostRecord, signal: AbortSignal): Promise<string | null>;
  /** What `neighbour` observes of the unreachable `host`. */
  activity(host: HostRecord, neighbour: HostRecord, signal: AbortSignal): Promise<Activity>;
}

/** The hosts of the fleet, by their names and by their addresses on the replicas' network. */
export interface Hosts {
  named(name: string): HostRecord | null;
  at(address: string): HostRecord | null;
}

export type SeenMember = VmPlace & { readonly state: MemberState };

/** It failed, and may have had its effect all the same. */
export class UncertainError extends Error {}

/** The member does not run there, whoever may have tried before. */
export class NotStartedError extends Error {}

export interface VmProvider {
  /** Each member's host and state. A member that neither answers nor is reachable by the others is away. */
  look(vm: VmRecord, hosts: Hosts, signal: AbortSignal): Promise<readonly SeenMember[]>;
  /**
   * Gives a member its new host. It may have been begun before, by another primary. Nothing may be done any more when `signal` has fired. Rejects with
   * UncertainError if the member may run there now, with NotStartedError if it does not for sure.
   */
  move(vm: VmRecord, action: VmAction, hosts: Hosts, signal: AbortSignal): Promise<void>;
}

export interface PowerControl {
  /** The state that the BMC reports now; `unknown` if it reports none. */
  status(signal: AbortSignal): Promise<Power>;
  off(signal: AbortSignal): Promise<void>;
  reset(signal: AbortSignal): Promise<void>;
}
