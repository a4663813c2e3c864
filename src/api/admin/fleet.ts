/** The status that a fleet's manager reports. */
import type { HostState } from '../../fleet/host-states.js';
import type { HostSpec, MemberState, VmPlace } from '../../fleet/types.js';

export interface FleetHost extends Omit<HostSpec, 'password'> {
  readonly state: HostState;
  /** How long it has been in this state, counting only time in which the manager had a primary. */
  readonly forMs: number;
  readonly why: string;
  readonly next: string;
  /** null: it was not asked yet. */
  readonly healthy: boolean | null;
  readonly maintained: boolean;
  readonly roomMiB: number;
  /** What is left of `capacity`. */
  readonly room?: { readonly vcpus: number; readonly diskMiB: number };
  readonly vms: readonly string[];
}

export interface FleetVm {
  readonly name: string;
  readonly cluster: string;
  readonly memoryMiB: number;
  readonly members: readonly (VmPlace & { readonly state: MemberState; readonly forMs: number })[];
  /** The member that is moving to another host; null: none. */
  readonly moving: (VmPlace & { readonly from: string }) | null;
  /** What is missing, and why nothing is done about it; null: nothing. */
  readonly lacks: string | null;
}

export interface FleetStatus {
  readonly hosts: readonly FleetHost[];
  readonly vms: readonly FleetVm[];
  /** Orders may have `capacity` and `needs`: all members of the manager count them. */
  readonly countsNeeds?: boolean;
  /** Of host HA, by scope: `all`, `zone a`, `cluster c`, `host h1`. */
  readonly switches: Readonly<Record<string, boolean>>;
  /** By scope and name. */
  readonly settings: Readonly<Record<string, number>>;
}

/** An event in the fleet's journal. */
export interface FleetEvent {
  /** ISO 8601, for people to read. */
  readonly at: string;
  readonly subject: 'fleet' | 'host' | 'vm';
  readonly name: string;
  readonly text: string;
  /** The entry of the log that it comes from. */
  readonly view: number;
  readonly op: number;
}
