/** Keeps the beacon (beacon/main.ts) informed of this replica's guest and peers. */
import { guestIdentity } from '../api/host/guest-identity.js';
import { bounds } from '../lib/bounds.js';
import type { SideJob } from '../lib/side-job.js';
import type { Beacon } from './beacon/beacon.js';
import type { Parts } from './parts.js';
import { peerPaths } from './peer-paths.js';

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
      destinations: peerPaths(parts.members, parts.engine).flatMap(({ paths, isReached }) =>
        paths.map((path) => ({ ...path, isReached })),
      ),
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
