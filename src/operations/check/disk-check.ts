/**
 * `falcon verify --disks`: finds damaged pages in the members' disk images, and repairs them where it is
 * known which image is right.
 */
import type { AdminInput, AdminMethod, AdminResult } from '../../api/admin/admin-requests.js';
import { verdictOf } from '../../api/admin/protection.js';
import type { DiskCheckResult } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { waitUntil } from '../../lib/time.js';
import { judgeDisks } from './disk-verdict.js';
import type { DiskVerdict } from './disk-verdict.js';
import { awaitMember } from '../observe/member-wait.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf } from '../replicas.js';

const handOversMax = 5;

export interface DiskCheckParams {
  readonly primary: string;
  /** Backups with a ready guest. */
  readonly targets: readonly string[];
  /** Called before anything is repaired. */
  readonly onCompared: (results: readonly DiskCheckResult[], verdict: DiskVerdict) => void;
}

/** Errors: DISKS_DIFFER, and those of the daemon. */
export async function checkDisks(
  place: OpenCluster,
  { primary, targets, onCompared }: DiskCheckParams,
  output: Output,
): Promise<void> {
  const results: DiskCheckResult[] = [];
  const ask = asker(place, output);
  for (const node of targets) {
    const result = await ask(primary, 'check-disks', { node }, `comparing the disks of ${node}`);
    results.push(result);
  }
  const verdict = judgeDisks(results, await equalSince(place));
  onCompared(results, verdict);
  if (verdict.open.length > 0)
    throw new FalconError(
      'DISKS_DIFFER',
      `Falcon cannot determine whether ${primary} or ${listed(verdict.open)} is right, so the VM is UNPROTECTED. ` +
        "To find out, look for I/O errors in each host's kernel log and SMART data, and verify the data in the guest " +
        '(btrfs scrub, debsums, pg_checksums) once with each as primary (falcon transfer-leader). ' +
        'Then make the right one primary, and resync the others (falcon sync --whole)',
    );
  let leader = primary;
  const { damaged } = verdict;
  const sound = targets.filter((node) => !damaged.includes(node));
  if (damaged.includes(primary)) {
    leader = await handOver(place, primary, sound, ask);
    output.out(`${primary}'s own disk is damaged, so ${leader} is now primary`);
  }
  for (const node of damaged) {
    await ask(leader, 'sync', { node, whole: true }, `repairing the disks of ${node}`);
    output.out(`the disks of ${node} are repaired from ${leader}'s`);
  }
  // The cluster has recorded that each of them differs from the former primary, but not that they equal each other.
  if (leader !== primary)
    for (const node of sound.filter((one) => one !== leader)) await requireEqual(leader, node, ask);
  const left = place.config.nodes.filter(({ name, vm }) => vm && name !== primary && !targets.includes(name));
  // A partial comparison cannot show which member may have copied damage from which.
  if (left.length > 0)
    output.say(
      `not compared: ${left.map(({ name }) => name).join(', ')} (not selected, or without a consistent guest)`,
    );
  else if (results.every(({ pages }) => pages === 0)) await noteEqual(place, [primary, ...targets]);
}

async function requireEqual(leader: string, node: string, ask: Ask): Promise<void> {
  const step = `comparing the disks of ${node} with ${leader}'s`;
  // The first comparison has left its guest out of sync.
  await ask(leader, 'sync', { node }, step);
  const { pages } = await ask(leader, 'check-disks', { node }, step);
  if (pages > 0)
    throw new FalconError(
      'DISKS_DIFFER',
      `${node} differs from ${leader} after the repair, so the VM is UNPROTECTED. Run falcon verify --disks again`,
    );
}

/** By host, for the verdict. */
async function equalSince(place: OpenCluster): Promise<Map<string, number>> {
  return new Map(
    answered(await fetchAll(place)).map(({ node, disks }) => [node, Date.parse(disks?.equalAt ?? '') || 0]),
  );
}

/** From now on damage that two of them have in common would be new. Who is not reached keeps an earlier time. */
async function noteEqual(place: OpenCluster, nodes: readonly string[]): Promise<void> {
  for (const node of nodes)
    await place
      .host(node)
      .ask('disks-equal')
      .catch(() => undefined);
}

type Ask = <Method extends AdminMethod>(
  leader: string,
  method: Method,
  params: AdminInput<Method> & ({ readonly node: string } | { readonly to: string }),
  what: string,
) => Promise<AdminResult<Method>>;

/**
 * To one of `sound`, whose guest has been paused while it was compared: it is brought up to date first, with
 * no more than what was written since. Returns who leads then.
 */
async function handOver(
  place: OpenCluster,
  primary: string,
  sound: readonly string[],
  ask: Ask,
): Promise<string> {
  // What is to be done behind it is asked of the new one.
  const near = answered(await fetchAll(place)).map(({ node }) => node);
  let last: unknown = new FalconError(
    'DISKS_DIFFER',
    `${primary}'s own disk is damaged, and no intact replica can be reached from here`,
  );
  for (const to of sound.filter((node) => near.includes(node))) {
    for (let tries = 0; tries < handOversMax; tries++) {
      try {
        await ask(primary, 'sync', { node: to }, `${to} is becoming primary`);
        await ask(primary, 'transfer-leader', { to }, `${to} is becoming primary`);
        return await newPrimary(place, primary);
      } catch (error) {
        last = error;
        if (asFalconError(error).code !== 'TRANSFER_REFUSED') break;
      }
    }
  }
  throw last;
}

async function newPrimary(place: OpenCluster, before: string): Promise<string> {
  let found: string | null = null;
  const serves = async (): Promise<boolean> => {
    const primary = primaryOf(await fetchAll(place));
    found = primary !== null && primary.node !== before && verdictOf(primary).serving ? primary.node : null;
    return found !== null;
  };
  await waitUntil(serves, { timeoutMs: boundsOf(place).adminTransferMs, everyMs: boundsOf(place).pollMs });
  if (found === null) throw new FalconError('TRANSFER_ABANDONED', `no replica has succeeded ${before}`);
  return found;
}

/** A disk takes as long as it is large: progress is reported periodically. */
function asker(place: OpenCluster, output: Output): Ask {
  return (primary, method, params, step) => {
    const request = place.host(primary).ask(method, params, { timeoutMs: bounds.adminDisksMs });
    const about: { readonly node: string } | { readonly to: string } = params;
    return awaitMember(
      place,
      { primary, node: 'node' in about ? about.node : about.to, step },
      output,
      request,
    );
  };
}
