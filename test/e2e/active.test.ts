/** One life of a VM whose backups execute its input. One connection lasts through it all. */
import t from 'tap';

import { whyNoNamespaces } from '../support/network.js';
import { allRounds } from '../support/rounds.js';
import { Bed, down } from '../support/steps/bed.js';
import {
  allDaemonsDie,
  daemonDies,
  hostIsReplaced,
  partition,
  primaryPauses,
  qemuDies,
  resyncOnRequest,
  transfers,
} from '../support/steps/failover.js';

const timeout = 900_000;
/** A writer that never pauses takes the cores from other tests. long/lifecycle/active has one. */
const thinkMs = allRounds ? 0 : 10;
t.setTimeout(timeout);

void t.test('active backups', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const bed = await Bed.start(t, ['--fabric', 'tcp', '--backups', 'active'], { thinkMs });
  t.match((await bed.protected()).backups, { mode: 'active', passive: { length: 0 } });
  await bed.run(t, {
    // Before the first failover, which may leave the connections translated.
    'all daemons die': allDaemonsDie,
    'leadership is transferred under load': transfers,
    'the primary pauses for longer than its lease': primaryPauses,
    "the primary's QEMU dies": qemuDies,
    "the primary's falcond dies, again and again": daemonDies,
    'the primary is cut off, and joined again': partition,
    'an operator asks for a resync': resyncOnRequest,
    ...(allRounds && { 'a host is lost with its disk, and an empty one takes its place': hostIsReplaced }),
    'nothing is lost, and down leaves nothing': down,
  });
});
