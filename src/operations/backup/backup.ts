/** Backing up a running VM: crash-consistent images of its disks, its other files, and a manifest. */
import { createReadStream } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Writable } from 'node:stream';

import { sendBackup } from '../../adapters/snapshot/backup-send.js';
import type { BackupSource } from '../../adapters/snapshot/backup-snapshot.js';
import { refuseExisting } from '../../adapters/snapshot/backup-staging.js';
import { backUpDisks, lockBackup } from '../../adapters/snapshot/disk-backup.js';
import type { ImageFormat } from '../../api/backup-manifest.js';
import { nodeNamed, openPlace } from '../../api/cluster.js';
import { parseConfig } from '../../api/config.js';
import type { ClusterPlace } from '../../api/lifecycle.js';
import { verdictProtocol } from '../../api/protection.js';
import type { ReplicaStatus } from '../../api/status.js';
import type { QemuVmConfig } from '../../api/vm-config.js';
import { isHere } from '../../hosts/launch.js';
import { backupSource } from '../../hosts/local-host.js';
import { openCluster, statusOf } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { runThere } from '../../hosts/ssh.js';
import { hostedClusters } from '../../hosts/unit.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { downloadBackup } from './backup-download.js';
import { contentsOf, freeTargets, writeManifest } from './backup-files.js';
import type { BackupContents } from './backup-files.js';
import {
  chooseSource,
  requireUntouched,
  runningPrimary,
  settledStatus,
  SourceLostError,
  whileCurrent,
} from './backup-source.js';
import type { Output } from '../output.js';
import { byteProgress } from '../progress.js';
import { answered, fetchElected, refuseSilence } from '../replicas.js';

export interface BackupParams {
  /** Absolute path of the first image; or a stream for the machine that downloads the backup. */
  readonly to: string | Writable;
  /** `to` is on this machine, and not on the host of the replica that is read. */
  readonly download?: boolean;
  /** The replica to read; null: a spare backup, else the primary. */
  readonly node: string | null;
  readonly format: ImageFormat;
  /** false: read the disks as they are, which may lack acknowledged writes. */
  readonly sync: boolean;
}

/** Returns an exit code: that of the other host, if the images are written there. Errors: BACKUP_REFUSED, BACKUP_FAILED, INTERRUPTED. */
export async function backUp(directory: string, params: BackupParams, output: Output): Promise<number> {
  const { node: name, sync } = params;
  const place = openCluster(directory);
  if (name !== null) nodeNamed(place.config, name);
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  const primary = sync ? runningPrimary(rows) : null;
  const source = chooseSource(rows, name);
  for (const { node } of answered(rows)) if (!(await place.host(node).clearBackup())) throw busy(node);
  const job: Job = { ...params, place, output };
  try {
    return await backUpFrom(job, source, primary);
  } catch (error) {
    if (name !== null || !(error instanceof SourceLostError)) throw error;
    output.say(`${error.detail}; starting over from the primary`);
    const next = runningPrimary(await fetchElected(place));
    return backUpFrom(job, next, next);
  }
}

interface Job extends BackupParams {
  readonly place: OpenCluster;
  readonly output: Output;
}

/** A replica of this machine that is being read. */
interface Reading {
  readonly source: BackupSource;
  readonly contents: (sizes: readonly number[]) => BackupContents;
  readonly checkSource: () => Promise<void>;
  readonly interrupt: Interrupt;
}

function busy(node: string): FalconError {
  return new FalconError('BACKUP_REFUSED', `another backup is reading the disks of ${node}`);
}

/** Returns the exit code. */
async function backUpFrom(job: Job, replica: ReplicaStatus, primary: ReplicaStatus | null): Promise<number> {
  const { place, to, output } = job;
  const node = nodeNamed(place.config, replica.node);
  if (node.ssh !== null && !isHere(node)) return backUpThere(job, node.ssh, replica, primary);
  const { own, vm } = await runningAs(place, node.name);
  const source = backupSource(own, node.name);
  const targets = typeof to === 'string' ? freeTargets(to, vm) : [];
  const contents = contentsOf(own, vm, node.name);
  // Before the sync, which would spoil another backup's snapshot.
  const lock = lockBackup(source);
  if (lock === null) throw busy(node.name);
  const read = async (): Promise<ReplicaStatus> => {
    const before = await settledStatus(place, node.name);
    const interrupt = new Interrupt();
    const checkSource = async (): Promise<void> => {
      interrupt.check();
      requireUntouched(before, await statusOf(place, node.name));
    };
    const work =
      typeof to === 'string'
        ? writeFiles({ ...job, to }, targets, { source, contents, checkSource, interrupt })
        : sendBackup(source, to, { atSnapshot: contents, checkSource });
    await work.finally(() => interrupt.dispose());
    return before;
  };
  const { deliveredOp } = await whileCurrent(place, replica, primary, read).finally(() => lock.release());
  if (typeof to !== 'string') return exitCodes.ok;
  const images = targets.splice(0, source.disks.length);
  output.out(
    `${images.join(' and ')}: the disks of ${node.name} when its guest had applied the log up to about op ${deliveredOp}`,
  );
  output.say(`keep with them, for falcon restore: ${targets.join(', ')}`);
  return exitCodes.ok;
}

/** The configuration that the replica runs with: falcon.json may have been edited since. */
async function runningAs(place: OpenCluster, node: string): Promise<{ own: ClusterPlace; vm: QemuVmConfig }> {
  const local = nodeNamed(place.config, node).ssh === null;
  const { directory } = local ? place : openPlace(join(hostedClusters, place.config.cluster));
  const config = parseConfig(await place.host(node).ask('config'));
  if (config.vm.kind !== 'qemu') throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  return { own: { directory, config }, vm: config.vm };
}

function writeFiles(job: Job & { to: string }, targets: readonly string[], reading: Reading): Promise<void> {
  const { source, checkSource, interrupt } = reading;
  let contents: BackupContents;
  return backUpDisks(source, {
    targets,
    format: job.format,
    checkSource,
    onProgress: byteProgress('', interrupt, job.output),
    atSnapshot: (sizes) => (contents = reading.contents(sizes)),
    complete: async (staged) => {
      for (const [index, one] of contents.attachments.entries())
        await writeFile(
          staged[source.disks.length + index]!,
          typeof one === 'string' ? createReadStream(one) : one,
        );
      await writeManifest(
        job,
        contents.description,
        staged,
        byteProgress('checksums: ', interrupt, job.output),
      );
    },
  });
}

/** The sync is requested from here: that host may not reach the primary by ssh. */
async function backUpThere(
  { place, to, format, download, output }: Job,
  ssh: string,
  replica: ReplicaStatus,
  primary: ReplicaStatus | null,
): Promise<number> {
  const { node } = replica;
  if (typeof to !== 'string') throw new FalconError('HOST_WRONG', `${node} does not run on this machine`);
  const command = ['backup', join(hostedClusters, place.config.cluster), '--node', node];
  if (download === true) {
    refuseExisting(to);
    const words = ['falcon', ...command, '--no-sync', '--stream'];
    const fetch = (): Promise<readonly string[]> => downloadBackup({ ssh, words, to, format }, output);
    const files = await whileCurrent(place, replica, primary, fetch);
    output.out(`${files.join(', ')}: downloaded from ${node}`);
    return exitCodes.ok;
  }
  const words = [...command, '--to', to, '--format', format];
  const { formats } = await place.host(node).installed();
  if (formats.protocol.newest >= verdictProtocol) words.push('--no-sync');
  output.say(`the images are written on ${ssh}`);
  return whileCurrent(place, replica, primary, () => runThere(ssh, words));
}
