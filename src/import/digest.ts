/** The checksum of a large file. */
import { createHash } from 'node:crypto';
import { createReadStream, statSync } from 'node:fs';

import { FalconError, messageOf } from '../lib/errors.js';
import type { Progress } from '../lib/progress.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

/** In lower-case hex. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function digestOf(
  { path, label }: NamedFile,
  algorithm: string,
  progress: Progress,
): Promise<string> {
  const hash = createHash(algorithm);
  try {
    const ofBytes = statSync(path).size;
    const stream = createReadStream(path, { highWaterMark: 1024 * 1024 });
    for await (const chunk of stream) {
      progress.interrupt.check();
      progress.report({ step: `checksumming ${label}`, bytes: stream.bytesRead, ofBytes });
      hash.update(chunk as Buffer);
    }
  } catch (error) {
    if (error instanceof FalconError) throw error;
    refuse(`${label} cannot be read: ${messageOf(error)}`, error);
  }
  return hash.digest('hex');
}
