/** The step of a daemon's start in which it meets the other members. */
import { Bootstrap } from '../adapters/control/bootstrap.js';
import { acceptedSecrets } from '../api/directory/secret.js';
import { longestWaits } from '../consensus/adaptive-lease.js';
import { waitedFor } from '../consensus/safety.js';
import { bounds } from '../lib/bounds.js';
import { spokenFrom } from '../lib/formats.js';
import { sleep } from '../lib/time.js';
import type { Parts } from './parts.js';
import type { Memory } from './state/remembered.js';
import { nativeRoute, rdmaOptions } from './setup/routes.js';
import { termsOf } from './setup/terms.js';

export async function joinPeers({
  stored,
  members,
  engine,
  cpus,
  shapes,
  log,
  logger,
  snapshots,
}: Parts): Promise<Bootstrap> {
  const { config, cluster, node, memory, safety } = stored;
  const isBusy = (peer: number): boolean => engine.vm.isResyncingWith(peer);
  const { leaseMs, driftMarginMs } = longestWaits(waitedFor(safety), bounds.leaseCeilingMs);
  await outliveLease(memory, leaseMs + driftMarginMs);
  await cpus.probe();
  return Bootstrap.start({
    cluster: config.cluster,
    secret: cluster.secret,
    alsoAccepted: acceptedSecrets(cluster.directory),
    self: members.self,
    members: members.all,
    membership: {
      own: () => members.offered,
      met: (theirs) => members.met(theirs, engine.membership),
      excluded: () => members.excluded,
    },
    fabric: config.fabric,
    ...(config.fabric === 'verbs' && { rdma: rdmaOptions(config, node, log.replica, isBusy) }),
    isBusy,
    onRerouting: (peer) => engine.onPeerRerouting(peer),
    terms: () => termsOf(shapes.agreed(cluster.config), engine.safety.state),
    cpus,
    shapes,
    versions: () => spokenFrom(engine.vm.record.protocol),
    descriptor: () => log.replica.descriptor(),
    remember: (member) => members.remember(member),
    lastMet: {
      get: (member) => memory.lastMet(member.name, member.incarnation),
      set: (member) => members.dialled(member),
    },
    takeStream: (fd, head) => log.replica.takeStream(fd, head),
    takeSnapshotLink: (socket, head) => snapshots.serve(socket, head),
    onUrgent: (peer, message) => engine.onUrgent(peer, message),
    onGuestShown: (peer, guest) => engine.vm.roster.onGuestShown(peer, guest),
    onPeerUp: (peer, connection, descriptor, route) => {
      logger.info(
        { peer: members.names[peer], fabric: route.fabric, address: route.path?.to },
        'peer connected',
      );
      log.replica.setRoute(peer, nativeRoute(route, node));
      engine.onPeerUp(peer, connection, descriptor);
    },
    onPeerBack: (peer) => {
      logger.info({ peer: members.names[peer] }, 'peer met again, its connection is the same');
      engine.onPeerBack(peer);
    },
    onPeerDown: (peer) => {
      logger.info({ peer: members.names[peer] }, 'bootstrap connection ended');
      engine.onPeerDown(peer);
    },
    onPeerReplaced: (peer) => {
      logger.info({ peer: members.names[peer] }, 'the peer is being replaced by another host');
      engine.onPeerReplaced(peer);
    },
    onRefused: (code, text) => logger.warn(`${code}: ${text}`),
    onMemberRefused: (peer, code, text) => engine.onPeerRefused(peer, code, text),
  });
}

/**
 * A restarted replica does not vote for one lease of its current length. The previous run may have promised a
 * longer one, so no peer is connected until that has expired.
 */
async function outliveLease(memory: Memory, boundMs: number): Promise<void> {
  const before = memory.boundMs;
  await memory.bind(Math.max(before, boundMs));
  if (before <= boundMs) return;
  await sleep(before);
  await memory.bind(boundMs);
}
