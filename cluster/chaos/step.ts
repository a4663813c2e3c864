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
