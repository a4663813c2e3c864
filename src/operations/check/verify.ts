/** Comparing the backups' guests or disks with the primary's. */
import { nodeNamed } from '../../api/directory/cluster.js';
import { hasReadyGuest, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, VerifyResult } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { checkDisks, type DiskCheckParams } from './disk-check.js';
import { awaitMember } from '../observe/member-wait.js';
import type { Output } from '../output.js';
import { askPrimary, primaryOver } from '../replicas.js';

export interface VerifyParams {
  /** Compare this backup alone; null: all that have a ready guest. */
  readonly node: string | null;
  /** Called for each backup, so that a later failure loses no result. */
  readonly onResult: (result: VerifyResult) => void;
}

/** Changes nothing. Errors: VERIFY_REFUSED, DAEMON_UNREACHABLE, those of the daemon. */
export async function verifyGuests(
  directory: string,
  { node, onResult }: VerifyParams,
  output: Output,
): Promise<void> {
  const place = openCluster(directory);
  const { targets } = await findTargets(place, node);
  for (const target of targets) {
    const timeoutMs = boundsOf(place).adminVerifyMs;
    const step = `comparing the guest of ${target}`;
    const ask = (primary: string): Promise<VerifyResult> => {
      const request = place.host(primary).ask('verify', { node: target }, { timeoutMs });
      return awaitMember(place, { primary, node: target, step }, output, request);
    };
    const { result } = await askPrimary(place, target, 'VERIFY_REFUSED', ask, output.say);
    onResult(result);
  }
}

/** Repairs damage where it is known which disk has it. Errors: VERIFY_REFUSED, those of checkDisks. */
export async function verifyDisks(
  directory: string,
  { node, onCompared }: Pick<VerifyParams, 'node'> & Pick<DiskCheckParams, 'onCompared'>,
  output: Output,
): Promise<void> {
  const place = openCluster(directory);
  await checkDisks(place, { ...(await findTargets(place, node)), onCompared }, output);
}

async function findTargets(
  place: OpenCluster,
  node: string | null,
): Promise<{ readonly primary: string; readonly targets: readonly string[] }> {
  if (node !== null) nodeNamed(place.config, node);
  const primary = await primaryOver(place, node, 'VERIFY_REFUSED');
  return { primary: primary.node, targets: node === null ? wholeBackups(primary) : [node] };
}

/** As the primary knows them, in the order of the configuration. */
function wholeBackups(primary: ReplicaStatus): string[] {
  const ready = verdictOf(primary).members.filter(hasReadyGuest);
  const whole = ready.map(({ node }) => node).filter((node) => node !== primary.node);
  if (whole.length === 0) throw new FalconError('VERIFY_REFUSED', 'no backup has a consistent guest');
  return whole;
}
