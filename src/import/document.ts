/** Reads a small text file that the operator names, in the encodings that editors and shells save. */
import { readSync } from 'node:fs';

import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { openFile } from '../lib/open-file.js';

/** Reads at most `maxBytes` + 1 bytes, also from a pipe. null: the file is larger. Errors: USAGE. */
export function readSmallFile(path: string, maxBytes: number = bounds.importDocumentMaxBytes): Buffer | null {
  const buffer = Buffer.alloc(maxBytes + 1);
  let length = 0;
  try {
    using file = openFile(path, 'r');
    for (let read = 1; read > 0 && length < buffer.length; length += read)
      read = readSync(file.fd, buffer, length, buffer.length - length, null);
  } catch (error) {
    throw new FalconError('USAGE', `${path} cannot be read: ${messageOf(error)}`, { cause: error });
  }
  return length > maxBytes ? null : buffer.subarray(0, length);
}

/** UTF-16 by its byte order mark, else UTF-8, else Latin-1. */
export function decodeText(bytes: Buffer): string {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return new TextDecoder('utf-16le').decode(bytes);
  if (bytes[0] === 0xfe && bytes[1] === 0xff) return new TextDecoder('utf-16be').decode(bytes);
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch {
    return bytes.toString('latin1');
  }
}
