/** Writing crash-consistent images of a running VM's disks. */
import { join } from 'node:path';

import { refuseExisting } from '../adapters/backup-staging.js';
import { backUpDisks, lockBackup } from '../adapters/disk-backup.js';
import { nodeNamed, openPlace } from '../api/cluster.js';
import { verdictProtocol } from '../api/protection.js';
import type { ReplicaStatus } from '../api/status.js';
import { backupSource, isHere } from '../hosts/local-host.js';
import { openCluster, statusOf } from '../hosts/open-cluster.js';
import type { OpenCluster } from '../hosts/open-cluster.js';
import { runThere } from '../hosts/ssh.js';
import { hostedClusters } from '../hosts/unit.js';
import { bounds } from '../lib/bounds.js';
import { exitCodes, FalconError } from '../lib/errors.js';
import { Interrupt } from '../lib/interrupt.js';
import { monotonicMs } from '../lib/time.js';
import { formatBytes } from '../lib/units.js';
import {
  chooseSource,
  requireUntouched,
  runningPrimary,
  settledStatus,
  SourceLostError,
  whileCurrent,
} from './backup-source.js';
import type { Output } from './output.js';
import { answered, fetchAll, refuseSilence } from './replicas.js';

export interface BackupParams {
  /** Absolute path of the first image, on the host of the replica that is read. */
  readonly to: string;
  /** The replica to read; null: a spare backup, else the primary. */
  readonly node: string | null;
  readonly format: 'qcow2' | 'raw';
  /** false: read the disks as they are, which may lack acknowledged writes. */
  readonly sync: boolean;
}

/** Returns an exit code: that of the other host, if the images are written there. Errors: BACKUP_REFUSED, BACKUP_FAILED, INTERRUPTED. */
export async function backUp(
  directory: string,
  { to, node: name, format, sync }: BackupParams,
  output: Output,
): Promise<number> {
  const place = openCluster(directory);
  if (name !== null) nodeNamed(place.config, name);
  const rows = await fetchAll(place);
  refuseSilence(place, rows);
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  const primary = sync ? runningPrimary(rows) : null;
  const source = chooseSource(rows, name);
  for (const { node } of answered(rows)) if (!(await place.host(node).clearBackup())) throw busy(node);
  const job: Job = { place, to, format, output };
  try {
    return await backUpFrom(job, source, primary);
  } catch (error) {
    if (name !== null || !(error instanceof SourceLostError)) throw error;
    output.say(`${error.detail}; starting over from the primary`);
    const next = runningPrimary(await fetchAll(place));
    return backUpFrom(job, next, next);
  }
}

interface Job {
  readonly place: OpenCluster;
  readonly to: string;
  readonly format: 'qcow2' | 'raw';
  readonly output: Output;
}

function busy(node: string): FalconError {
  return new FalconError('BACKUP_REFUSED', `another backup is reading the disks of ${node}`);
}

/** Returns the exit code. */
async function backUpFrom(job: Job, replica: ReplicaStatus, primary: ReplicaStatus | null): Promise<number> {
  const { place, to, format, output } = job;
  const node = nodeNamed(place.config, replica.node);
  const hosted = join(hostedClusters, place.config.cluster);
  const { ssh } = node;
  if (ssh !== null && !isHere(node)) {
    const words = ['backup', hosted, '--node', node.name, '--to', to, '--format', format];
    // The sync is requested from here: that host may not reach the primary by ssh.
    const { formats } = await place.host(node.name).installed();
    if (formats.protocol.newest >= verdictProtocol) words.push('--no-sync');
    output.say(`the images are written on ${ssh}`);
    return whileCurrent(place, replica, primary, () => runThere(ssh, words));
  }
  const source = backupSource(ssh === null ? place : openPlace(hosted), node.name);
  const targets = source.disks.map((_disk, index) => (index === 0 ? to : `${to}.${index}`));
  for (const target of targets) refuseExisting(target);
  // Before the sync, which would spoil another backup's snapshot.
  const lock = lockBackup(source);
  if (lock === null) throw busy(node.name);
  const read = async (): Promise<ReplicaStatus> => {
    const before = await settledStatus(place, node.name);
    const checkSource = async (): Promise<void> => requireUntouched(before, await statusOf(place, node.name));
    const interrupt = new Interrupt();
    const onProgress = progressReporter(interrupt, output);
    await backUpDisks(source, { targets, format, checkSource, onProgress }).finally(() =>
      interrupt.dispose(),
    );
    return before;
  };
  const { deliveredOp } = await whileCurrent(place, replica, primary, read).finally(() => lock.release());
  output.out(
    `${targets.join(' and ')}: the disks of ${node.name} when its guest had taken the log up to about op ${deliveredOp}`,
  );
  return exitCodes.ok;
}

function progressReporter(interrupt: Interrupt, output: Output): (bytes: number, ofBytes: number) => void {
  let next = monotonicMs() + bounds.progressMs;
  return (bytes, ofBytes) => {
    interrupt.check();
    if (monotonicMs() < next) return;
    next = monotonicMs() + bounds.progressMs;
    output.say(`${formatBytes(bytes)} of ${formatBytes(ofBytes)}`);
  };
}
