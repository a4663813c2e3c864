/** What `import` and `create` share: a cluster whose first node gets the content of the disks. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { addMedia } from '../../adapters/qemu/media.js';
import { type ClusterPlace, keepLastGood, mediaDirectory, openPlace } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { refuseIgnored } from '../../api/config/ignored-settings.js';
import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { digestOf } from '../../import/digest.js';
import { Progress } from '../../lib/progress.js';
import { convertImage, type ImageFile } from '../../import/qemu-image.js';
import { refuse } from '../../import/refusal.js';
import { Scratch } from '../../import/scratch.js';
import type { NamedFile } from '../../import/unpack.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { requirePrivate } from '../../lib/private.js';
import { addBootFile, withOwnBootFiles } from './boot-files.js';
import {
  type ClusterSpec,
  describeCluster,
  makeCluster,
  refuseUsed,
  requireHosts,
  settleCluster,
  withoutLinks,
} from './create.js';
import { type Review, reviewImport } from './review.js';
import { dataBytesOf, firstDisks, scratchPlace } from './storage.js';
import type { Output } from '../output.js';

/** A CD-ROM image or UEFI variables, with the SHA-256 by which the configuration names it. */
export interface Medium extends NamedFile {
  readonly digest: string;
}

export interface VmPlan {
  /** The `vm` section of the configuration. */
  readonly vm: object;
  /** The content of each of its disks; null: it starts empty. */
  readonly contents: (config: ClusterConfig) => Promise<readonly (ImageFile | null)[]>;
  /** Those of `contents` that exist already. */
  readonly images?: readonly ImageFile[];
  readonly media: readonly Medium[];
  /** The CPU model that the VM had before. */
  readonly importedCpu: string | null;
  /** They are copied to every host. */
  readonly bootFiles?: Readonly<Record<'kernel' | 'initrd', string>>;
  /** Called before the directory becomes a cluster. */
  readonly prepare?: (place: ClusterPlace) => void;
}

export interface ImportOptions {
  /** Absent: the caller has shown the plan, and has the consent to its losses. */
  readonly review?: Review | undefined;
  /** With what was noted before the plan. */
  readonly differences?: Differences;
  /** The caller has rehearsed this VM on its hosts. */
  readonly isRehearsed?: boolean;
}

/**
 * Makes the cluster that `plan` describes, and lists the differences that it has noted. After an error, neither
 * the cluster nor an unpacked file is left. Errors: those of `plan`, describeCluster, settleCluster, requireHosts and makeCluster.
 */
export async function makeVm(
  directory: string,
  spec: ClusterSpec,
  plan: (context: ImportContext) => Promise<VmPlan>,
  output: Output,
  { review, differences = new Differences(), isRehearsed = false }: ImportOptions = {},
): Promise<ClusterConfig> {
  // Before the unpacking, which may take long.
  refuseUsed(directory);
  // Files are unpacked beside it.
  requirePrivate(withoutLinks(directory));
  using interrupt = new Interrupt();
  const progress = new Progress(output, interrupt);
  const context = { progress, scratch: new Scratch(scratchPlace(directory, spec)), differences };
  using _ = onExit(() => context.scratch.remove());
  try {
    const planned = await plan(context);
    const described = await describeCluster({ ...spec, addsSparePorts: true }, planned.vm, output, directory);
    const whole = planned.bootFiles === undefined ? described : withOwnBootFiles(described, directory);
    refuseIgnored(whole, null);
    const isCheck = review?.check === true;
    const config = await settleCluster(directory, whole, spec, output, { ...planned, isCheck });
    const dataBytes = dataBytesOf(planned.images ?? []);
    const losses = review?.consent == null ? null : differences;
    if (!isRehearsed) await requireHosts(directory, config, { ...spec, dataBytes, losses }, output);
    if (review !== undefined) await reviewImport(config, differences, review, output);
    if (isCheck) return config;
    interrupt.check();
    const fill = async (real: string): Promise<void> => {
      await fillDirectory(real, config, planned, progress);
      planned.prepare?.({ directory: real, config });
      context.scratch.remove();
    };
    await makeCluster(directory, config, output, fill);
    // Later edits are compared with it.
    keepLastGood(openPlace(directory));
    for (const line of context.differences.lines()) output.out(line);
    return config;
  } catch (error) {
    // Ctrl-C also ends ssh and tar, and that is no fault of a host.
    interrupt.check();
    throw error;
  }
}

/** Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function mediumOf(file: NamedFile, { progress, differences }: ImportContext): Promise<Medium> {
  differences.read(file.label);
  return { path: file.path, label: file.label, digest: await digestOf(file, 'sha256', progress) };
}

/** Errors: USAGE, INTERRUPTED. */
export async function mediumWith(
  content: string | Uint8Array,
  label: string,
  { scratch, progress }: ImportContext,
): Promise<Medium> {
  const file = { path: join(scratch.folder(), 'medium'), label };
  writeFileSync(file.path, content, { mode: 0o600 });
  return { ...file, digest: await digestOf(file, 'sha256', progress) };
}

async function fillDirectory(
  directory: string,
  config: ClusterConfig,
  plan: VmPlan,
  progress: Progress,
): Promise<void> {
  const places = firstDisks({ directory, config });
  for (const [index, image] of (await plan.contents(config)).entries()) {
    if (image === null) continue;
    const place = places[index]!;
    mkdirSync(dirname(place.path), { recursive: true, mode: 0o700 });
    await convertImage(image, place, progress);
  }
  for (const { path, label, digest } of plan.media) {
    const copied = await progress.during(`copying ${label}`, addMedia(mediaDirectory(directory), path));
    if (copied !== digest) refuse(`${label} changed while it was copied`);
  }
  if (plan.bootFiles !== undefined)
    for (const name of ['kernel', 'initrd'] as const)
      await addBootFile(directory, name, plan.bootFiles[name], '');
  progress.interrupt.check();
}
