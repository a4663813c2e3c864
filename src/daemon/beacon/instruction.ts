/** What a daemon writes to the standard input of its beacon, as one line of JSON. Each replaces the one before. */
import type { GuestSignal } from '../../adapters/control/guest-signal.js';
import type { Destination } from '../../adapters/control/tls.js';
import type { GuestIdentity } from '../../lib/guest-processes.js';

export interface Instruction {
  readonly cluster: string;
  /** In base64. */
  readonly secret: string;
  /** null: there is no guest to show. */
  readonly guest: {
    readonly pid: number;
    readonly identity: GuestIdentity;
    readonly signal: GuestSignal;
  } | null;
  /** One for each path to each peer. `isReached`: the daemon is connected to that peer. */
  readonly destinations: readonly (Destination & { readonly isReached: boolean })[];
}
