/** Checks an operator's ISO image, and copies it to the hosts of a VM. */
import { createReadStream, rmSync, statSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';

import { sha256Of, storeMedia } from '../../adapters/qemu/media.js';
import { mediaDirectory, nodeNamed } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { type MediumFile, sendMedium } from '../../hosts/media-delivery.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { checkIso, requireBootable, whyUnbootable } from '../../import/iso-image.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { mediaOf } from '../../lib/hardware.js';
import { escapeControls, oneLine } from '../../lib/one-line.js';
import { formatBytes } from '../../lib/units.js';
import type { Output } from '../output.js';

export interface IsoImage extends MediumFile {
  readonly label: string;
  readonly bytes: number;
}

/**
 * `purpose`: a disc that is only inserted need not boot, so one for the other firmware gets a warning. Errors: IMAGE_UNUSABLE.
 */
export async function readIso(
  { vm }: Pick<ClusterConfig, 'vm'>,
  given: string,
  purpose: 'boot' | 'insert',
  output: Output,
): Promise<IsoImage> {
  const path = resolve(given);
  const iso = checkIso({ path, label: given });
  // A VM that boots a kernel directly has SeaBIOS.
  const firmware = vm.kind === 'qemu' && vm.firmware === 'uefi' ? 'uefi' : 'bios';
  if (purpose === 'boot') requireBootable(iso, firmware);
  const why = iso.firmwares.length === 0 ? null : whyUnbootable(iso, firmware);
  if (why !== null) output.say(oneLine(`warning: ${why}; the guest can still read it`));
  try {
    const facts = statSync(path);
    if (!facts.isFile()) throw new Error('it is not a regular file');
    const image = await new Progress(output).during(`reading ${given}`, sha256Of(path));
    const label = escapeControls(basename(path)).slice(0, bounds.mediumLabelMaxChars);
    return { path, image, label, bytes: facts.size };
  } catch (error) {
    throw new FalconError('IMAGE_UNUSABLE', `${given}: ${messageOf(error)}`, { cause: error });
  }
}

/**
 * Copies the image to all of `nodes`, and then runs `commit`. After a failure, those that do not use the image
 * remove it. Errors: CHANGE_REFUSED, MEDIA_INVALID, HOST_UNREACHABLE, those of `commit`.
 */
export async function withImageOnHosts(
  cluster: OpenCluster,
  { iso, nodes }: { readonly iso: IsoImage; readonly nodes: readonly string[] },
  commit: () => Promise<unknown>,
  output: Output,
): Promise<void> {
  const { image, bytes } = iso;
  const timeoutMs = boundsOf(cluster).adminSyncMs;
  const has = async (node: string): Promise<boolean> =>
    (await cluster.host(node).ask('check-medium', { image, bytes }, { timeoutMs })).present;
  // No host gets it unless all have room.
  for (const node of nodes) await has(node);
  try {
    for (const node of nodes) {
      if (await has(node)) continue;
      await copy(cluster, node, iso, output);
      if (!(await has(node)))
        throw new FalconError('MEDIA_INVALID', `${node} does not find ${iso.label} intact`);
    }
    await commit();
  } catch (error) {
    // A commit with an unknown outcome may still need it.
    if (!['LEADERSHIP_LOST', 'DAEMON_TIMEOUT', 'CHANGE_REFUSED'].includes(asFalconError(error).code))
      for (const node of nodes)
        await cluster
          .host(node)
          .ask('release-medium', { image })
          .catch((second: unknown) =>
            output.say(`warning: ${node} may keep the image: ${messageOf(second)}`),
          );
    throw error;
  }
}

/** Whether the directory is only an operator's copy, so that no replica keeps its configuration and media. */
export function isOperatorCopy(cluster: OpenCluster): boolean {
  return hasMachines(cluster) && cluster.directory !== join(hostedClusters, cluster.config.cluster);
}

/** Errors: MEDIA_INVALID. */
export function keepImage({ directory }: OpenCluster, { path, image }: MediumFile): Promise<void> {
  return storeMedia(mediaDirectory(directory), image, createReadStream(path));
}

/** Removes those of `images` from the directory that its configuration does not name. */
export function dropImages({ directory, config }: OpenCluster, images: readonly string[]): void {
  for (const image of images)
    if (!mediaOf(config.vm).includes(image)) rmSync(join(mediaDirectory(directory), image), { force: true });
}

function copy(cluster: OpenCluster, node: string, iso: IsoImage, output: Output): Promise<void> {
  const { ssh } = nodeNamed(cluster.config, node);
  const progress = new Progress(output);
  if (ssh === null) return progress.during(`copying ${iso.label}`, keepImage(cluster, iso));
  let sent = 0;
  return sendMedium(ssh, cluster.config.cluster, iso, (bytes) =>
    progress.report(
      `copying ${iso.label} to ${node}: ${formatBytes((sent += bytes))} of ${formatBytes(iso.bytes)}`,
    ),
  );
}
