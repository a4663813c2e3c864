/** How much room a copy of a disk image takes. */
import { statSync } from 'node:fs';
import { getSystemErrorMessage } from 'node:util';

import { loadNative } from './addon/native.js';
import { withImage } from './disks/fingerprint.js';

/**
 * The file's size without its holes; 0: `path` leads to no regular file. Its allocated blocks would be too few on a
 * file system that compresses, such as ZFS. Errors: DISK_FAILED.
 */
export function dataBytes(path: string): number {
  if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true) return 0;
  return withImage(path, (file) => {
    const bytes = loadNative().dataBytes(file);
    if (bytes < 0) throw new Error(getSystemErrorMessage(bytes));
    return bytes;
  });
}
