/** Moves a running domain's disks and guest into the replica that waits for them, and takes that back. */
import { existsSync, readFileSync } from 'node:fs';

import { type MigrationChannel, openMigrationChannel } from '../../adapters/libvirt/domain-sockets.js';
import { attributeOf, DomainXml } from '../../adapters/libvirt/domain-xml.js';
import {
  awaitMigration,
  endMigration,
  type Report,
  runState,
  startMigration,
} from '../../adapters/libvirt/migration.js';
import {
  awaitMirrors,
  completeMirrors,
  type DomainDisk,
  removeMirrors,
  startMirror,
} from '../../adapters/libvirt/mirrors.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { diskPlaces, nodePaths, type NodePaths } from '../../api/directory/cluster.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { waitUntil } from '../../lib/time.js';
import { nodeFile } from '../../state/node-files.js';
import { awaitReplicaPorts } from './bridge-ports.js';
import { replicaPlace } from './handover.js';
import { type Redirection, unplug } from './usb-redirections.js';

/**
 * Afterwards the first node's QEMU holds the guest, paused, and its images equal the domain's disks. The domain is paused and
 * unplugged from its networks, so it does no harm even if somebody resumes it. Returns the pid of that QEMU. Errors: MIGRATION_FAILED, LIBVIRT_FAILED,
 * QMP_FAILED, those of `report`.
 */
export async function moveIn(
  domain: Domain,
  disks: readonly DomainDisk[],
  redirections: readonly Redirection[],
  cluster: OpenCluster,
  report: Report,
): Promise<number | null> {
  const node = cluster.config.nodes[0]!;
  const place = replicaPlace(cluster, node);
  const paths = nodePaths(place.directory, node.name);
  const nics = await nicsOf(domain);
  await awaitQemu(cluster, paths, report);
  for (const [index, disk] of disks.entries())
    await startMirror(domain, disk, diskPlaces(place, node)[index]!.path, index);
  await awaitMirrors(domain, report);
  await awaitReplicaPorts(cluster.config, report);
  await unplug(domain, redirections);
  const { pid } = (await statusOf(cluster, node.name)).guest;
  let channel: MigrationChannel | undefined;
  {
    using _ = onExit(() => channel?.close());
    try {
      channel = await openMigrationChannel(domain, paths.incomingSocket);
      // Without a return path the migration completes even if the guest cannot be loaded.
      await startMigration(domain, channel.uri, ['auto-converge', 'return-path', 'pause-before-switchover']);
      await awaitMigration(domain, 'pre-switchover', report);
      await completeMirrors(domain, disks.length);
      await domain.execute('migrate-continue', { state: 'pre-switchover' });
      await awaitMigration(domain, 'completed', report);
    } catch (error) {
      throw withQemusReason(error, paths);
    }
  }
  for (const name of nics) await domain.execute('set_link', { name, up: false });
  return pid;
}

/** From any step of `moveIn`: the domain runs as it did before. */
export async function takeBack(domain: Domain): Promise<void> {
  await endMigration(domain);
  await removeMirrors(domain);
  const state = await runState(domain);
  if (state === 'postmigrate')
    for (const name of await nicsOf(domain)) await domain.execute('set_link', { name, up: true });
  if (state !== 'running') await domain.execute('cont');
}

/** The aliases of those that are plugged in. */
async function nicsOf(domain: Domain): Promise<string[]> {
  return new DomainXml(await domain.xml('live'))
    .devices('interface')
    .filter((nic) => attributeOf(nic, 'link', 'state') !== 'down')
    .flatMap((nic) => attributeOf(nic, 'alias', 'name') ?? []);
}

async function awaitQemu(cluster: OpenCluster, paths: NodePaths, report: Report): Promise<void> {
  const { name } = cluster.config.nodes[0]!;
  const listens = async (): Promise<boolean> => {
    report(`waiting for the replica ${name}`);
    if (existsSync(paths.incomingSocket)) return true;
    const { running, ended } = await cluster.host(name).fate();
    if (running) return false;
    throw withQemusReason(new FalconError('MIGRATION_FAILED', `${name} has ended: ${ended}`), paths);
  };
  const { primaryWaitMs, pollMs } = boundsOf(cluster);
  const timeoutMs = primaryWaitMs + qemuVmOf(cluster.config).readyTimeoutMs;
  if (!(await waitUntil(listens, { timeoutMs, everyMs: pollMs })))
    throw new FalconError(
      'MIGRATION_FAILED',
      `${name} has not started its QEMU; do the hosts reach each other?`,
    );
}

/** The source only learns that its connection has ended, and the cluster's logs are about to be removed. */
function withQemusReason(error: unknown, { directory }: NodePaths): unknown {
  const { code, detail } = asFalconError(error);
  const log = nodeFile(directory, 'qemuLog');
  const stderr =
    code === 'MIGRATION_FAILED' && existsSync(log) ? readFileSync(log, 'utf8').trim().slice(-1000) : '';
  return stderr === ''
    ? error
    : new FalconError(code, `${detail}; Falcon's QEMU: ${stderr}`, { cause: error });
}
