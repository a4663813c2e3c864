/**
 * The user as which QEMU runs. A guest that breaks out of QEMU is that user: one without an account, a file or another process,
 * another for each replica of each VM.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';

/**
 * Numbers that no account, service or container is given (systemd's table "Users, Groups, UIDs and GIDs": unused), and `nobody`
 * where a container has fewer.
 */
const firstUser = 0x7000_0000;
const nobody = 65534;

/** Capabilities by their numbers: to give files away, and to change group and user. */
const needed = [0n, 6n, 7n];

/** A number for user and group; null: this process may not choose, or its container has root alone. */
export function guestUser(replica: string): number | null {
  const held = /^CapEff:\s*([0-9a-f]+)$/m.exec(readFileSync('/proc/self/status', 'latin1'))?.[1] ?? '0';
  if (!needed.every((capability) => (BigInt(`0x${held}`) >> capability) & 1n)) return null;
  const own = firstUser + createHash('sha256').update(replica).digest().readUIntBE(0, 3);
  return [own, nobody].find((id) => isMapped(id, 'uid_map') && isMapped(id, 'gid_map')) ?? null;
}

/** Lines of three numbers: the first one inside, the first one outside, how many. */
function isMapped(id: number, map: 'uid_map' | 'gid_map'): boolean {
  const ranges = readFileSync(`/proc/self/${map}`, 'utf8').trim().split('\n');
  return ranges.some((range) => {
    const [first = 0, , count = 0] = range.trim().split(/\s+/).map(Number);
    return id >= first && id < first + count;
  });
}
