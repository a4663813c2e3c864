/** One life of a VM with a disk, on the defaults of real hosts. */
import t from 'tap';

import { whyNoVolumes } from '../faults/volumes.js';
import { whyNoNamespaces } from '../support/network.js';
import { allRounds } from '../support/rounds.js';
import { Bed, down } from '../support/steps/bed.js';
import { lastCopy, lastGuestWaits, powerCut, reboot, volumeFills } from '../support/steps/disks.js';
import { allDaemonsDie, initialSyncContinues, qemuDies, qemuHangs } from '../support/steps/failover.js';
import {
  auditPasses,
  backupHangs,
  dailyOperations,
  drawsSurvive,
  rotIsRepaired,
  streamCommits,
  writeBurst,
} from '../support/steps/passive.js';
import { syncBesideWaiter } from '../support/steps/waiting.js';
import { silentMemberMs } from '../support/timing.js';

const timeout = 1_200_000;
/** A writer that never pauses takes the cores from other tests. long/lifecycle/default has one. */
const thinkMs = allRounds ? 0 : 40;
t.setTimeout(timeout);

void t.test(
  'default settings',
  { skip: whyNoNamespaces() ?? whyNoVolumes() ?? false, timeout },
  async (t) => {
    const bed = await Bed.start(t, ['--fabric', 'tcp', '--lan', 'learn', '--disk', '256M'], {
      volumes: true,
      thinkMs,
      prepare: (cluster) => cluster.configure(() => ({ timeouts: { silentMemberMs } })),
    });
    await bed.run(t, {
      'output is committed by the stream, without sessions': streamCommits,
      'checkpoints pass their audit': auditPasses,
      'every non-deterministic response survives the primary': drawsSurvive,
      'a backup that hangs leaves the in-sync set, and returns': backupHangs,
      'a burst of writes larger than the staging memory': writeBurst,
      'daily operations': dailyOperations,
      "a scrub repairs the primary's disk": rotIsRepaired,
      'all daemons die': allDaemonsDie,
      'a guest without a daemon is waited for': lastGuestWaits,
      "the primary's QEMU dies": qemuDies,
      "the primary's QEMU hangs": qemuHangs,
      ...(allRounds && { 'an initial sync continues under another primary': initialSyncContinues }),
      "the primary's disk fills up": volumeFills,
      'a primary that served alone is waited for': lastCopy,
      'the guest reboots': reboot,
      "a power cut destroys the primary's disk": powerCut,
      'a waiting client does not block a resync': syncBesideWaiter,
      'nothing is lost, and down leaves nothing': down,
    });
  },
);
