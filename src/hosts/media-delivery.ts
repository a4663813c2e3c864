/** Copies a CD-ROM image into the media directory of another host. */
import { createReadStream } from 'node:fs';
import type { Readable } from 'node:stream';

import { storeMedia } from '../adapters/qemu/media.js';
import { mediaDirectory } from '../api/directory/cluster.js';
import { FalconError } from '../lib/errors.js';
import { sendTo } from './delivery.js';
import { clusterHere } from './hosted.js';

export interface MediumFile {
  readonly path: string;
  /** Its SHA-256. */
  readonly image: string;
}

/** Errors: HOST_UNREACHABLE, and what the host reports. */
export function sendMedium(
  ssh: string,
  cluster: string,
  { path, image }: MediumFile,
  count: (bytes: number) => void,
): Promise<void> {
  return sendTo(ssh, ['receive-medium', cluster, image], createReadStream(path), count);
}

/** `falcon-host receive-medium`. Errors: USAGE, MEDIA_INVALID, those of clusterHere. */
export async function receiveMedium(cluster: string, image: string, content: Readable): Promise<void> {
  if (!/^[0-9a-f]{64}$/.test(image)) throw new FalconError('USAGE', 'an image is named by its SHA-256');
  await storeMedia(mediaDirectory(clusterHere(cluster).directory), image, content);
}
