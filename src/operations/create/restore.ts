/** Making a new cluster from a backup. */
import { mkdirSync, rmSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';

import { addMedia } from '../../adapters/qemu/media.js';
import { type BackupManifest, type BackupPart, partsOf } from '../../api/archive/manifest.js';
import { type ClusterPlace, mediaDirectory, openPlace } from '../../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import { pinnedHardware } from '../../api/config/hardware-config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { usesNamespaces } from '../../api/host/lifecycle.js';
import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { Progress } from '../../lib/progress.js';
import { convertImage, type ImageFile } from '../../import/qemu-image.js';
import { Scratch } from '../../import/scratch.js';
import { withoutCpuFeatures } from '../../lib/domain.js';
import { writeForced } from '../../lib/forced-file.js';
import { onExit } from '../../lib/on-exit.js';
import { type BackupChoice, type OpenedBackup, withBackup } from '../archive/opened-backup.js';
import type { PointChoice } from '../archive/points.js';
import type { RestoreSource } from '../archive/restore-source.js';
import { addBootFile, withOwnBootFiles } from './boot-files.js';
import { reseed } from './clone-seed.js';
import { cloneOf, type CloneParams } from './clone.js';
import {
  type ClusterSpec,
  describeCluster,
  makeCluster,
  refuseUsed,
  requireHosts,
  settleCluster,
} from './create.js';
import { firstDisks, scratchPlace } from './storage.js';
import { clusterNameOf } from './vm-name.js';
import type { Output } from '../output.js';
import { findTwins, twinText, writeOrigin } from '../lifecycle/twins.js';

export interface RestoreParams extends BackupChoice {
  /** Absent: the VM keeps its identity. */
  readonly clone?: CloneParams | undefined;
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

/** Reads all of a backup. In a repository it records the damage that it finds. Errors: those of withBackup. */
export function verifyArchive(file: string, output: Output, at?: PointChoice): Promise<BackupManifest> {
  return withBackup({ file, at }, output, async (backup) => (await backup.verify()).manifest);
}

/** Does not start the VM. Errors: those of withBackup and makeCluster; nothing is left then. */
export async function restoreVm(directory: string, params: RestoreParams, output: Output): Promise<void> {
  refuseUsed(directory);
  using scratch = new Scratch(scratchPlace(directory, params.cluster));
  await withBackup(params, output, (backup) => {
    const context = {
      scratch,
      progress: new Progress(output, backup.interrupt),
      differences: new Differences(),
    };
    return restoreFrom(directory, backup, params, context, output);
  });
}

async function restoreFrom(
  directory: string,
  backup: OpenedBackup,
  params: RestoreParams,
  context: ImportContext,
  output: Output,
): Promise<void> {
  const { clone } = params;
  const saved = backup.manifest;
  const spec: ClusterSpec = {
    ...params.cluster,
    name:
      params.cluster.name ??
      (clone === undefined
        ? saved.cluster.replace(/-[0-9a-f]{8}$/, '')
        : clusterNameOf(basename(resolve(directory)))),
    // A cluster passes through even sizes, and never starts with one.
    nodes: params.cluster.nodes ?? saved.nodes | 1,
    durability: params.cluster.durability ?? saved.durability,
  };
  const manifest = clone === undefined ? saved : { ...saved, vm: cloneOf(saved.vm, spec.name, clone) };
  const described = await describeRestored(directory, manifest, spec, params.machine, output);
  const isCheck = params.check === true;
  const settled = await settleCluster(directory, described, spec, output, {
    importedCpu: manifest.vm.cpuModel,
    isCheck,
  });
  await requireHosts(directory, settled, { ...spec, dataBytes: saved.files[0]!.bytes }, output);
  const source = await backup.verify();
  const seeded =
    clone &&
    (await reseed({ ...clone, directory, cluster: settled.cluster, vm: qemuVmOf(settled) }, source, context));
  const config = { ...settled, vm: seeded?.vm ?? settled.vm };
  if (isCheck) return output.out(`the backup can be restored into ${directory}`);
  const fill = async (real: string): Promise<void> => {
    for (const part of partsOf(manifest.vm)) {
      await restorePart({ directory: real, config }, source, part, seeded?.images.get(part.suffix), context);
      backup.requireUndisturbed();
    }
    context.scratch.remove();
    // A clone is nobody's twin, but its address is checked as a restored VM's is.
    writeOrigin(real, { from: clone === undefined ? saved.cluster : config.cluster, allowTwin: false });
  };
  await makeCluster(directory, config, output, fill);
  if (backup.doubts.length > 0) {
    const report = join(directory, salvageReport);
    writeForced(report, `${JSON.stringify(backup.doubts, null, 2)}\n`, 'w');
    output.out(`it was salvaged from a damaged backup; ${report} lists what is doubtful`);
  }
  for (const twin of await findTwins(openPlace(directory))) output.say(`warning: ${twinText(twin)}`);
  if (clone === undefined) return output.out(`it has the addresses of ${saved.cluster}; falcon up starts it`);
  if (clone.address === null && !usesNamespaces(config))
    output.say(
      `warning: it has the IP addresses of ${saved.cluster}; on the same network, clone it with --address`,
    );
  for (const note of seeded?.notes ?? []) output.out(note);
  output.out(
    `it is a clone of ${saved.cluster} with the MAC address ${manifest.vm.mac}; falcon up starts it`,
  );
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

/** `instead`: replaces what the backup has. */
async function restorePart(
  place: ClusterPlace,
  source: RestoreSource,
  part: BackupPart,
  instead: ImageFile | undefined,
  { progress }: ImportContext,
): Promise<void> {
  if (part.role === 'disk') {
    const target = firstDisks(place)[part.index]!;
    mkdirSync(dirname(target.path), { recursive: true, mode: 0o700 });
    return instead === undefined
      ? source.writeDisk(part.index, target)
      : convertImage(instead, target, progress);
  }
  const scratch = join(place.directory, 'part.partial');
  using _ = onExit(() => rmSync(scratch, { force: true }));
  const path = instead?.path ?? (await source.locate(part, scratch));
  if (path === null) return;
  if ('digest' in part || part.role === 'uefi-vars') await addMedia(mediaDirectory(place.directory), path);
  else await addBootFile(place.directory, part.role, path, source.manifest.kernelAppend);
}
