/** Making a new cluster from a backup. */
import { mkdirSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';

import { addMedia } from '../../adapters/qemu/media.js';
import { manifestSuffix, partsOf } from '../../api/backup-manifest.js';
import type { BackupManifest, BackupPart } from '../../api/backup-manifest.js';
import { diskPlaces, mediaDirectory, openPlace } from '../../api/cluster.js';
import { parseConfig } from '../../api/config.js';
import type { ClusterConfig } from '../../api/config.js';
import { pinnedHardware } from '../../api/hardware-config.js';
import type { ClusterPlace } from '../../api/lifecycle.js';
import { Progress } from '../../import/progress.js';
import { convertImage, imageInfo } from '../../import/qemu-image.js';
import type { ImageFile } from '../../import/qemu-image.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { verifyFiles } from '../backup/backup-files.js';
import type { ExpectedFile } from '../backup/backup-files.js';
import { OpenedBackup } from '../backup/opened-backup.js';
import { backingOf, chainOf, manifestOf, pointAt } from '../backup/points.js';
import { whileUnpruned } from '../backup/repository.js';
import { addBootFile, withOwnBootFiles } from './boot-files.js';
import { describeCluster, makeCluster, refuseUsed } from './create.js';
import type { ClusterSpec } from './create.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { findTwins, twinText, writeOrigin } from '../lifecycle/twins.js';

export interface RestoreParams {
  /** The backup's first image, its manifest, or a repository. */
  readonly file: string;
  /** Of a repository, the newest point up to this time is restored. Absent: the newest. */
  readonly at?: number | undefined;
  /** null: as in the backup. */
  readonly cluster: Omit<ClusterSpec, 'name' | 'nodes'> & {
    readonly name: string | null;
    readonly nodes: number | null;
  };
  /** Fields of the `vm` section that suit the new hosts; null: as in the backup. */
  readonly machine: {
    readonly qemu: string | null;
    readonly accelerator: string;
    readonly cpuModel: string | null;
    readonly backups: string | null;
  };
}

interface Backup {
  /** Its first image. */
  readonly file: string;
  readonly manifest: BackupManifest;
  readonly opened: OpenedBackup;
}

/** Reads all of a backup, and changes nothing. Errors: BACKUP_INVALID, INTERRUPTED. */
export function verifyBackup(given: string, output: Output, at?: number): Promise<BackupManifest> {
  return withBackup(given, at, async (backup, interrupt) => {
    await verify(backup, interrupt, output);
    return backup.manifest;
  });
}

/** Does not start the VM. Errors: BACKUP_INVALID, USAGE, INTERRUPTED, those of makeCluster; nothing is left then. */
export function restoreVm(directory: string, params: RestoreParams, output: Output): Promise<void> {
  return withBackup(params.file, params.at, (backup, interrupt) =>
    restoreFrom(directory, backup, params, interrupt, output),
  );
}

async function withBackup<T>(
  given: string,
  at: number | undefined,
  work: (backup: Backup, interrupt: Interrupt) => Promise<T>,
): Promise<T> {
  const path = firstImage(given);
  const isRepository = statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  if (at !== undefined && !isRepository)
    throw new FalconError('USAGE', `--at needs a repository, and ${given} is none`);
  const interrupt = new Interrupt();
  const read = async (): Promise<T> => {
    const file = isRepository ? pointAt(path, at ?? Infinity).file : path;
    const opened = new OpenedBackup(dirname(file));
    try {
      return await work({ file, manifest: manifestOf(file, opened.locate), opened }, interrupt);
    } finally {
      opened.close();
    }
  };
  try {
    return await whileUnpruned(isRepository ? path : dirname(path), interrupt, read);
  } catch (error) {
    interrupt.check();
    throw error;
  } finally {
    interrupt.dispose();
  }
}

/** Returns the disks. */
async function verify(backup: Backup, interrupt: Interrupt, output: Output): Promise<ImageFile[]> {
  const { file, manifest, opened } = backup;
  const chains = manifest.files.map((one) => chainOf(file, one, opened.locate));
  const files = chains.flat();
  const onProgress = stepProgress(interrupt, output);
  await verifyFiles(files, (bytes, ofBytes) => onProgress('verifying', bytes, ofBytes), opened.locate);
  const progress = new Progress(output, interrupt);
  const disks: ImageFile[] = [];
  for (const [index, { sizeMiB }] of manifest.vm.disks.entries())
    disks.push(await checkedDisk(backup, chains[index]!, sizeMiB * mebibyte, progress));
  output.out(
    `the backup of ${manifest.cluster} from ${manifest.createdAt} is intact (${files.length + 1} files)`,
  );
  return disks;
}

async function restoreFrom(
  directory: string,
  backup: Backup,
  params: RestoreParams,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const { manifest, opened } = backup;
  refuseUsed(directory);
  const spec: ClusterSpec = {
    ...params.cluster,
    name: params.cluster.name ?? manifest.cluster.replace(/-[0-9a-f]{8}$/, ''),
    // A cluster passes through even sizes, and never starts with one.
    nodes: params.cluster.nodes ?? manifest.nodes | 1,
    durability: params.cluster.durability ?? manifest.durability,
  };
  const config = await describeRestored(directory, manifest, spec, params.machine, output);
  const disks = await verify(backup, interrupt, output);
  const fill = async (real: string): Promise<void> => {
    const job = { ...backup, place: { directory: real, config }, disks, interrupt, output };
    for (const part of partsOf(manifest.vm)) await restorePart(job, part);
    opened.requireUnchanged();
    writeOrigin(real, { from: manifest.cluster, allowTwin: false });
  };
  await makeCluster(directory, config, spec, output, fill, manifest.vm.cpuModel);
  for (const twin of await findTwins(openPlace(directory))) output.say(`warning: ${twinText(twin)}`);
  output.out(`it has the addresses of ${manifest.cluster}; falcon up starts it`);
}

function firstImage(file: string): string {
  return resolve(file.endsWith(manifestSuffix) ? file.slice(0, -manifestSuffix.length) : file);
}

async function describeRestored(
  directory: string,
  manifest: BackupManifest,
  spec: ClusterSpec,
  machine: RestoreParams['machine'],
  output: Output,
): Promise<ClusterConfig> {
  const { vm } = manifest;
  const replicated = (spec.machines.length || spec.nodes) > 1;
  const release = spec.release ?? (replicated && manifest.nodes > 1 ? manifest.output.release : null);
  const holdsOutput = release !== 'immediate';
  const variables = manifest.files.find(({ suffix }) => suffix === '.uefi-vars');
  const guest = {
    ...vm,
    ...machine,
    backups: machine.backups ?? (vm.backups === 'passive' && !holdsOutput ? 'auto' : vm.backups),
    tap: 'vm0',
    moreCards: vm.moreCards.map((card, index) => ({ ...card, tap: `vm${index + 1}` })),
    ...(variables && { hardware: { ...pinnedHardware(vm), uefiVariables: variables.sha256 } }),
    // An emulated model runs anywhere. One for KVM yields to what the new hosts support.
    cpuModel:
      machine.cpuModel ?? (vm.accelerator === 'tcg' && machine.accelerator === 'tcg' ? vm.cpuModel : null),
  };
  const config = await describeCluster({ ...spec, release }, guest, output);
  const unheld = replicated && holdsOutput ? {} : { ports: [], whenUnprotected: undefined };
  return parseConfig({
    ...withOwnBootFiles(config, directory),
    output: { ...manifest.output, ...unheld, release: config.output.release },
  });
}

interface Job extends Backup {
  readonly place: ClusterPlace;
  readonly disks: readonly ImageFile[];
  readonly interrupt: Interrupt;
  readonly output: Output;
}

async function restorePart(job: Job, part: BackupPart): Promise<void> {
  const { directory } = job.place;
  const path = job.opened.locate(`${job.file}${part.suffix}`)!;
  if (part.role === 'disk') await restoreDisk(job, part.index);
  else if (part.role === 'cdrom' || part.role === 'uefi-vars')
    await addMedia(mediaDirectory(directory), path);
  else await addBootFile(directory, part.role, path, job.manifest.kernelAppend);
  job.interrupt.check();
}

/**
 * With its backing files as the manifests name them; no image may name another. The format is never guessed: a guest decides
 * what its raw disk looks like. Errors: BACKUP_INVALID, IMAGE_UNUSABLE.
 */
async function checkedDisk(
  { file, manifest: { format }, opened }: Backup,
  chain: readonly ExpectedFile[],
  bytes: number,
  progress: Progress,
): Promise<ImageFile> {
  const layers = chain.map(({ path }) => opened.image(path, format));
  for (const [depth, { path }] of chain.entries()) {
    const info = await imageInfo(layers[depth]!, progress);
    const named = format === 'raw' ? null : backingOf(opened.locate(path));
    const backing = chain[depth + 1]?.path ?? null;
    if ((named && resolve(dirname(file), named)) === backing && (depth > 0 || info.bytes === bytes)) continue;
    const kind = backing === null ? 'a self-contained image' : `an overlay of ${backing}`;
    throw new FalconError('BACKUP_INVALID', `${path} is not ${kind} of ${bytes} bytes`);
  }
  return layers.reduceRight((backing, layer) => ({ ...layer, backing }));
}

async function restoreDisk({ place, disks, interrupt, output }: Job, index: number): Promise<void> {
  const target = diskPlaces(place, place.config.nodes[0]!)[index]!;
  const progress = new Progress(output, interrupt);
  mkdirSync(dirname(target.path), { recursive: true, mode: 0o700 });
  await convertImage(disks[index]!, target, progress);
}
