/** Making a new cluster from a backup. */
import { mkdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';

import { addMedia } from '../../adapters/qemu/media.js';
import { manifestSuffix, partsOf } from '../../api/archive/manifest.js';
import type { BackupManifest, BackupPart } from '../../api/archive/manifest.js';
import { mediaDirectory, openPlace } from '../../api/directory/cluster.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import { parseConfig } from '../../api/config/config.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { withoutCpuFeatures } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import { writeForced } from '../../lib/forced-file.js';
import { Interrupt } from '../../lib/interrupt.js';
import { Catalog } from '../archive/catalog.js';
import { OpenedArchive } from '../archive/opened-archive.js';
import { manifestOf } from '../archive/points.js';
import type { PointChoice } from '../archive/points.js';
import { whileUnpruned } from '../archive/repository-directory.js';
import { verifiedSource } from '../archive/restore-source.js';
import type { Reader, RestoreSource } from '../archive/restore-source.js';
import { salvagedSource } from '../archive/salvage.js';
import { addBootFile, withOwnBootFiles } from './boot-files.js';
import { describeCluster, makeCluster, refuseUsed, requireHosts, settleCluster } from './create.js';
import type { ClusterSpec } from './create.js';
import { dataBytesOf, firstDisks } from './storage.js';
import type { Output } from '../output.js';
import { findTwins, twinText, writeOrigin } from '../lifecycle/twins.js';

export interface RestoreParams {
  /** The backup's first image, its manifest, or a repository. */
  readonly file: string;
  /** Of a repository. Absent: the point that was made last. */
  readonly at?: PointChoice | undefined;
  /** Restores what can be read of a damaged backup. */
  readonly salvage?: boolean;
  /** Only rehearses, and verifies the backup. */
  readonly check?: boolean;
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

const salvageReport = 'salvage.json';

/** Reads all of a backup. In a repository it records the damage that it finds. Errors: BACKUP_INVALID, INTERRUPTED. */
export function verifyArchive(given: string, output: Output, at?: PointChoice): Promise<BackupManifest> {
  return withBackup(given, at, output, async (reader) => (await verifiedSource(reader)).manifest);
}

/** Does not start the VM. Errors: BACKUP_INVALID, USAGE, INTERRUPTED, those of makeCluster; nothing is left then. */
export function restoreVm(directory: string, params: RestoreParams, output: Output): Promise<void> {
  return withBackup(params.file, params.at, output, (reader) => restoreFrom(directory, reader, params));
}

async function withBackup<T>(
  given: string,
  at: PointChoice | undefined,
  output: Output,
  work: (reader: Reader) => Promise<T>,
): Promise<T> {
  const path = firstImage(given);
  const isRepository = statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  if (at !== undefined && !isRepository)
    throw new FalconError('USAGE', `--at needs a repository, and ${given} is none`);
  const interrupt = new Interrupt();
  const read = async (): Promise<T> => {
    const file = isRepository ? new Catalog(path).choose(at).file : path;
    const opened = new OpenedArchive(dirname(file));
    try {
      return await work({ file, opened, interrupt, output });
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

async function restoreFrom(directory: string, reader: Reader, params: RestoreParams): Promise<void> {
  const { file, opened, interrupt, output } = reader;
  refuseUsed(directory);
  const salvaged = params.salvage === true ? await salvagedSource(reader) : null;
  const manifest = salvaged?.manifest ?? manifestOf(file, opened.locate);
  const spec: ClusterSpec = {
    ...params.cluster,
    name: params.cluster.name ?? manifest.cluster.replace(/-[0-9a-f]{8}$/, ''),
    // A cluster passes through even sizes, and never starts with one.
    nodes: params.cluster.nodes ?? manifest.nodes | 1,
    durability: params.cluster.durability ?? manifest.durability,
  };
  const described = await describeRestored(directory, manifest, spec, params.machine, output);
  const isCheck = params.check === true;
  const config = await settleCluster(directory, described, spec, output, {
    importedCpu: manifest.vm.cpuModel,
    isCheck,
  });
  await requireHosts(directory, config, { ...spec, dataBytes: dataBytesOf([{ path: file }]) }, output);
  const source = salvaged ?? (await verifiedSource(reader));
  if (isCheck) return output.out(`the backup can be restored into ${directory}`);
  const fill = async (real: string): Promise<void> => {
    for (const part of partsOf(manifest.vm)) {
      await restorePart({ directory: real, config }, source, part);
      interrupt.check();
    }
    opened.requireUnchanged();
    writeOrigin(real, { from: manifest.cluster, allowTwin: false });
  };
  await makeCluster(directory, config, output, fill);
  if (salvaged !== null && salvaged.doubts.length > 0) {
    const report = join(directory, salvageReport);
    writeForced(report, `${JSON.stringify(salvaged.doubts, null, 2)}\n`, 'w');
    output.out(`it was salvaged from a damaged backup; ${report} lists what is doubtful`);
  }
  for (const twin of await findTwins(openPlace(directory))) output.say(`warning: ${twinText(twin)}`);
  output.out(`it has the addresses of ${manifest.cluster}; falcon up starts it`);
}

function firstImage(file: string): string {
  return resolve(file.endsWith(manifestSuffix) ? file.slice(0, -manifestSuffix.length) : file);
}

function restoredBackups(
  saved: string | undefined,
  spec: ClusterSpec,
  holdsOutput: boolean,
): string | undefined {
  if (!holdsOutput) return saved === 'passive' ? 'auto' : saved;
  return saved === 'auto' && (spec.witnesses ?? []).length > 0 ? 'passive' : saved;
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
    backups: machine.backups ?? restoredBackups(vm.backups, spec, holdsOutput),
    tap: 'vm0',
    moreCards: vm.moreCards.map((card, index) => ({ ...card, tap: `vm${index + 1}` })),
    ...(variables && { hardware: { ...pinnedHardware(vm), uefiVariables: variables.sha256 } }),
    ...(vm.domain && machine.cpuModel !== null && { domain: withoutCpuFeatures(vm.domain) }),
    // An emulated model runs anywhere. One for KVM yields to what the new hosts support.
    cpuModel:
      machine.cpuModel ?? (vm.accelerator === 'tcg' && machine.accelerator === 'tcg' ? vm.cpuModel : null),
  };
  const config = await describeCluster({ ...spec, release }, guest, output, directory);
  const unheld = replicated && holdsOutput ? {} : { ports: [], whenUnprotected: undefined };
  return parseConfig({
    ...withOwnBootFiles(config, directory),
    output: { ...manifest.output, ...unheld, release: config.output.release },
  });
}

async function restorePart(place: ClusterPlace, source: RestoreSource, part: BackupPart): Promise<void> {
  if (part.role === 'disk') {
    const target = firstDisks(place)[part.index]!;
    mkdirSync(dirname(target.path), { recursive: true, mode: 0o700 });
    return source.writeDisk(part.index, target);
  }
  const path = source.locate(part);
  if (path === null) return;
  if ('digest' in part || part.role === 'uefi-vars') await addMedia(mediaDirectory(place.directory), path);
  else await addBootFile(place.directory, part.role, path, source.manifest.kernelAppend);
}
