/** The user as which this process starts a QEMU or an swtpm. A guest that breaks out of QEMU is that user. */
import { readFileSync } from 'node:fs';

import { userFor } from '../../lib/guest-users.js';

/** Capabilities by their numbers: to give files away, and to change group and user. */
const needed = [0n, 6n, 7n];

/** A number for user and group; null: this process may not choose, or its container has root alone. */
export function guestUser(replica: string): number | null {
  const held = /^CapEff:\s*([0-9a-f]+)$/m.exec(readFileSync('/proc/self/status', 'latin1'))?.[1] ?? '0';
  return needed.every((capability) => (BigInt(`0x${held}`) >> capability) & 1n) ? userFor(replica) : null;
}
