/**
 * Read-only files of a VM: CD-ROM images and initial UEFI variables.
 *
 * They are stored in the cluster's `media` directory under their SHA-256, and the configuration names them by it. Members compare
 * those names and each host checks its own files, so all guests read the same bytes.
 */
import { createHash, randomUUID } from 'node:crypto';
import { constants, createReadStream, createWriteStream } from 'node:fs';
import { chmod, copyFile, mkdir, open, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';

import { FalconError, messageOf } from '../../lib/errors.js';

/** Copies `source` into `directory` and returns its SHA-256. Errors: MEDIA_INVALID. */
export async function addMedia(directory: string, source: string): Promise<string> {
  return keep(directory, source, async (partial) => {
    const facts = await stat(source);
    if (!facts.isFile() || facts.size === 0) throw new Error('it is empty or not a regular file');
    await copyFile(source, partial, constants.COPYFILE_FICLONE);
    return sha256Of(partial);
  });
}

/** Stores `content` in `directory`, if its SHA-256 is `digest`. Errors: MEDIA_INVALID. */
export async function storeMedia(directory: string, digest: string, content: Readable): Promise<void> {
  await keep(directory, join(directory, digest), async (partial) => {
    await pipeline(content, createWriteStream(partial, { mode: 0o600 }));
    if ((await sha256Of(partial)) !== digest) throw new Error('the image has changed, or is incomplete');
    return digest;
  });
}

/** `fill` writes the file, and returns its SHA-256. `label`: for errors. */
async function keep(
  directory: string,
  label: string,
  fill: (partial: string) => Promise<string>,
): Promise<string> {
  const partial = join(directory, `partial-${randomUUID()}`);
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const digest = await fill(partial);
    await chmod(partial, 0o400);
    await fsync(partial);
    await rename(partial, join(directory, digest));
    await fsync(directory);
    return digest;
  } catch (error) {
    await rm(partial, { force: true });
    throw new FalconError('MEDIA_INVALID', `${label}: ${messageOf(error)}`, { cause: error });
  }
}

/** Checks the files of one host, and reads a file again only after it has changed. */
export class MediaCheck {
  private readonly directory: string;
  /** By digest: the inode and change time at which the file was correct. */
  private readonly verified = new Map<string, string>();

  constructor(directory: string) {
    this.directory = directory;
  }

  /** Errors: MEDIA_INVALID. */
  async verify(digests: readonly string[]): Promise<void> {
    for (const digest of digests) {
      const path = join(this.directory, digest);
      try {
        const { ino, ctimeNs, size } = await stat(path, { bigint: true });
        const identity = `${ino} ${ctimeNs} ${size}`;
        if (this.verified.get(digest) === identity) continue;
        if ((await sha256Of(path)) !== digest) throw new Error('its content does not match its name');
        this.verified.set(digest, identity);
      } catch (error) {
        const detail = `${path}: ${messageOf(error)}; copy the file from another host`;
        throw new FalconError('MEDIA_INVALID', detail, { cause: error });
      }
    }
  }
}

/** `onRead` is given the size of each chunk, and throws to abort. */
export async function sha256Of(path: string, onRead?: (bytes: number) => void): Promise<string> {
  const hash = createHash('sha256');
  for await (const chunk of createReadStream(path, { highWaterMark: 256 * 1024 })) {
    hash.update(chunk as Buffer);
    onRead?.((chunk as Buffer).length);
  }
  return hash.digest('hex');
}

async function fsync(path: string): Promise<void> {
  await using file = await open(path, 'r');
  await file.sync();
}
