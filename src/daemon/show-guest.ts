/** Keeps the beacon (beacon/main.ts) informed of this replica's guest and peers. */
import { guestIdentity } from '../api/host/guest-identity.js';
import { bounds } from '../lib/bounds.js';
import type { SideJob } from '../lib/side-job.js';
import { pathsBetween } from '../paths/pairs.js';
import type { Beacon } from './beacon/beacon.js';
import type { Instruction } from './beacon/instruction.js';
import type { Parts } from './parts.js';

export function showGuest(job: SideJob, parts: Parts, beacon: Beacon): void {
  const { qemu } = parts.vm;
  // The mark of a QEMU that does not respond is unknown, so the previous instruction stays in force.
  if (qemu === undefined || parts.vm.guest?.survival?.orphan?.mark === 'unknown') return;
  const { cluster, node } = parts.stored;
  const identity = guestIdentity(cluster, node.name);
  let isStopping = false;
  const instruct = (): void => {
    const { index, name, incarnation } = parts.members.self;
    const { shown } = parts.engine.vm.guest;
    // A backup's guest is abandoned with the run of its replica.
    const isKept = shown !== null && (shown.mark !== null || !isStopping);
    const { pid } = qemu;
    beacon.instruct({
      cluster: cluster.config.cluster,
      secret: Buffer.from(parts.bootstrap?.secret ?? cluster.secret).toString('base64'),
      guest:
        isKept && pid !== null
          ? { pid, identity, signal: { node: index, name, incarnation, ...shown } }
          : null,
      destinations: destinationsOf(parts),
    });
  };
  // The mark may still change while the replica stops, after this job.
  parts.onMarked = () => job.run(instruct);
  job.defer(() => {
    isStopping = true;
    instruct();
  });
  job.every(bounds.beaconMs, instruct);
  instruct();
}

function destinationsOf({ members, engine }: Parts): Instruction['destinations'] {
  const self = members.all.find(({ index }) => index === members.self.index) ?? members.self;
  return members.all
    .filter((peer) => peer !== self)
    .flatMap((peer) => {
      const paths = pathsBetween(self, peer);
      const isReached = engine.vm.roster.isReachable(peer.index);
      // As for the control connection, routing chooses the source address of a pair's only path.
      return paths.map(({ from, to }) => ({
        from: paths.length > 1 ? from : null,
        to,
        port: peer.port,
        isReached,
      }));
    });
}
