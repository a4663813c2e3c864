/** The checksum of a large file. */
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';

import { FalconError, messageOf } from '../lib/errors.js';
import { formatBytes } from '../lib/units.js';
import type { Progress } from './progress.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

/** In lower-case hex. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function digestOf(
  { path, label }: NamedFile,
  algorithm: string,
  progress: Progress,
): Promise<string> {
  const hash = createHash(algorithm);
  const stream = createReadStream(path, { highWaterMark: 1024 * 1024 });
  try {
    for await (const chunk of stream) {
      progress.interrupt.check();
      progress.report(`checksumming ${label}: ${formatBytes(stream.bytesRead)}`);
      hash.update(chunk as Buffer);
    }
  } catch (error) {
    if (error instanceof FalconError) throw error;
    refuse(`${label} cannot be read: ${messageOf(error)}`, error);
  }
  return hash.digest('hex');
}
