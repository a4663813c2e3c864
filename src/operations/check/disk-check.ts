/** `falcon verify --disks`: begins a pass of the scrub at full speed, and follows it to its end, on whichever member leads. */
import type { ScrubPassStatus } from '../../api/admin/scrub-status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { lostText } from '../observe/scrub-text.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf } from '../replicas.js';

export interface DiskCheckParams {
  readonly primary: string;
  /** Backups with a ready guest. */
  readonly targets: readonly string[];
  readonly onCompared: (pass: ScrubPassStatus) => void;
}

/** Errors: DISKS_DIFFER, DISKS_DAMAGED, VERIFY_ABANDONED, and those of the daemon. */
export async function checkDisks(
  place: OpenCluster,
  { primary, targets, onCompared }: DiskCheckParams,
  output: Output,
): Promise<void> {
  const { number } = await place.host(primary).ask('scrub', { nodes: [...targets] });
  const { pass, leader } = await follow(place, number, primary, output);
  onCompared(pass);
  if (pass.damaged.includes(primary) && leader !== primary)
    output.out(`${primary}'s own disk is damaged, so ${leader} is now primary`);
  for (const node of pass.damaged.filter((one) => !pass.open.includes(one)))
    output.out(`the disks of ${node} are repaired from a good copy`);
  const left = place.config.nodes.filter(({ name, vm }) => vm && name !== primary && !targets.includes(name));
  if (left.length > 0)
    output.say(
      `not compared: ${left.map(({ name }) => name).join(', ')} (not selected, or without a consistent guest)`,
    );
  if (pass.open.length > 0)
    throw new FalconError(
      'DISKS_DIFFER',
      `the disks of ${primary} and ${listed(pass.open)} still differ, so the VM is UNPROTECTED. ` +
        "To find out which are right, look at falcon events and for I/O errors in each host's kernel log and SMART data, and verify " +
        'the data in the guest (btrfs scrub, debsums, pg_checksums) once with each as primary (falcon transfer-leader). ' +
        'Then make the right one primary, and resync the others (falcon sync --whole)',
    );
  if (pass.lost.pages > 0) throw new FalconError('DISKS_DAMAGED', lostText(pass.lost));
}

/** Errors: VERIFY_ABANDONED. */
async function follow(
  place: OpenCluster,
  number: number,
  primary: string,
  output: Output,
): Promise<{ pass: ScrubPassStatus; leader: string }> {
  const progress = new Progress(output);
  const abandoned = (why: string): FalconError => new FalconError('VERIFY_ABANDONED', why);
  let [leader, ledAt] = [primary, monotonicMs()];
  for (let restMs = boundsOf(place).pollMs; ; restMs = Math.min(2 * restMs, bounds.statusWatchMs)) {
    await sleep(restMs);
    const rows = await fetchAll(place);
    // A backup has the state too, if the next primary cannot be reached from here.
    const status =
      primaryOf(rows) ?? answered(rows).find((row) => row.primary !== null && row.disks !== null);
    const { pass = null, waitsFor = [] } = status?.disks?.scrub ?? {};
    if (pass !== null && pass.number > number) throw abandoned('another check of the disks has begun');
    if (pass?.number === number) {
      [leader, ledAt] = [status?.primary ?? leader, monotonicMs()];
      const waits = waitsFor.length === 0 ? '' : `: waiting for ${listed(waitsFor)}`;
      if (pass.ended) return { pass, leader };
      if (!pass.requested)
        throw abandoned(`the check makes no progress, and continues in the background${waits}`);
      progress.report(`comparing the disks, ${pass.percent} %${waits}`);
    } else if (monotonicMs() - ledAt > boundsOf(place).adminTransferMs)
      throw abandoned('no primary continues the check');
  }
}
