/** The users of QEMU and swtpm. They have no account and no file, and each replica of each VM has its own. */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';

/**
 * Numbers that no account, service or container is given (systemd's table "Users, Groups, UIDs and GIDs": unused), and `nobody`
 * where a container has fewer.
 */
const firstUser = 0x7000_0000;
const nobody = 65534;

/** A number for user and group; null: this container has root alone. */
export function userFor(name: string): number | null {
  const own = firstUser + createHash('sha256').update(name).digest().readUIntBE(0, 3);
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
