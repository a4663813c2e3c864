/** Which builds of Falcon get on with each other. */
import type { ClusterPlace } from '../api/directory/cluster.js';
import { isHeard, type ReplicaStatus } from '../api/admin/status.js';
import { boundsOf } from '../api/config/timeouts.js';
import type { Build } from '../hosts/host.js';
import { FalconError } from '../lib/errors.js';
import { common, includes, rangeText } from '../lib/formats.js';

const wayOut = '. Install a release in between on all hosts, and restart them with that first';

/** Whether a restart would give the replica another Falcon or another QEMU. */
export function isOutdated(running: Omit<Build, 'formats'>, installed: Omit<Build, 'formats'>): boolean {
  return (
    running.version !== installed.version || (running.qemuVersion ?? null) !== (installed.qemuVersion ?? null)
  );
}

/**
 * The new daemon has to get on with those that run now, with what will run after them, and with what its own host has on disk.
 * `build`: from which `node` is to be started. Errors: VERSION_MISMATCH.
 */
export function refuseStranger(
  { node, formats: before }: ReplicaStatus,
  build: Build,
  replicas: readonly ReplicaStatus[],
  builds: ReadonlyMap<string, Build>,
): void {
  // That is how a primary of 0.4.0 reports such a guest. No newer QEMU loads its checkpoints.
  const older =
    build.hasOlderGuest === true ? node : replicas.find(({ usage }) => usage?.uptimeMs === null)?.node;
  if (older !== undefined)
    throw new FalconError(
      'VERSION_MISMATCH',
      `the guest of ${older} runs on a QEMU of a release before 0.4.0. Install 0.4.0, rebuild vm.qemu if it is set, and run falcon restart with that first`,
    );
  const { protocol, storage } = build.formats;
  const others = replicas.filter((other) => other.node !== node);
  for (const { node: name, version, formats } of others) {
    if (common(protocol, formats.protocol) !== null) continue;
    throw new FalconError(
      'VERSION_MISMATCH',
      `${node} would run ${build.version}, which speaks ${rangeText(protocol)}; ${name} runs ${version}, which speaks ${rangeText(formats.protocol)}${wayOut}`,
    );
  }
  for (const { node: name } of others) {
    const next = builds.get(name);
    if (next === undefined || common(protocol, next.formats.protocol) !== null) continue;
    throw new FalconError(
      'VERSION_MISMATCH',
      `${node} and ${name} would run ${build.version} and ${next.version}, which share no protocol version`,
    );
  }
  if (includes(storage, before.storage.newest)) return;
  throw new FalconError(
    'VERSION_MISMATCH',
    `${node} would run ${build.version}, which reads ${rangeText(storage)} of logs; its log is of version ${before.storage.newest}`,
  );
}

/** The same for members that could not be asked: hosts need not reach each other by ssh. All know the version in which the cluster writes. Errors: VERSION_MISMATCH. */
export function refuseUnheard(
  place: ClusterPlace,
  { node, peers, spoken }: ReplicaStatus,
  { version, formats: { protocol } }: Build,
  asked: readonly ReplicaStatus[],
): void {
  const unasked = peers.some(
    (peer) => isHeard(peer, boundsOf(place)) && !asked.some((one) => one.node === peer.name),
  );
  if (!unasked || includes(protocol, spoken)) return;
  throw new FalconError(
    'VERSION_MISMATCH',
    `${node} would run ${version}, which speaks ${rangeText(protocol)}; the cluster speaks version ${spoken}${wayOut}`,
  );
}
