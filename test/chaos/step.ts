/** What the operator's actions work with. */
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import type { Random } from '../../src/lib/random.js';
import type { Clients } from './clients.js';
import type { Cluster } from './cluster.js';
import type { Guest } from './guests.js';
import type { RunState } from './run-state.js';

export interface Testbed {
  readonly run: RunState;
  readonly cluster: Cluster;
  readonly clients: Clients;
  readonly guest: Guest;
  /** A directory that is empty at the start of each step. */
  readonly scratch: string;
}

export interface Step extends Testbed {
  readonly random: Random;
  /** At the start of the step. */
  readonly primary: ReplicaStatus;
  /** A random present backup, and a random present member. Neither is a witness. */
  readonly someBackup: string;
  readonly someMember: string;
}

export interface Action {
  readonly name: string;
  /**
   * It stops a member or the guest, or marks a host faulty, so a verdict read while it runs may be out of date
   * by the time a host has been killed. A host dies right after such an action, and in the middle of any other.
   */
  readonly lowersTolerance?: true;
  /** It is also run while one member is stopped or dead. */
  readonly worksDegraded?: true;
  /** Each host needs file systems of its own. */
  readonly needsVolumes?: true;
  perform(step: Step): Promise<unknown>;
  /** What the operator does afterwards, once any host that dies after the action has died. */
  repair?(bed: Testbed): Promise<void>;
}
