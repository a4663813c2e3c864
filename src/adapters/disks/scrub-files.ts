/** A scrub's access to the images, and its own files. */
import { constants } from 'node:fs';
import { open } from 'node:fs/promises';

import type { DiskPlace } from '../../lib/disks.js';
import { readText, replaceFileAsync } from '../../lib/forced-file.js';
import type { ExtentDigests, ScrubFiles } from '../../ports/scrub-files.js';
import { nodeFile } from '../../state/node-files.js';

export function scrubFiles(
  nodeDirectory: string,
  digestExtent: (fd: number, extent: number) => Promise<ExtentDigests>,
): ScrubFiles {
  const state = nodeFile(nodeDirectory, 'scrub');
  const openDigests = ({ beside }: DiskPlace): ReturnType<typeof open> =>
    open(`${beside}.digests`, constants.O_RDWR | constants.O_CREAT, 0o600);
  return {
    async open({ path }) {
      const image = await open(path, 'r');
      return {
        digest: (extent) => digestExtent(image.fd, extent),
        [Symbol.asyncDispose]: () => image.close(),
      };
    },
    async readDigests(disk, at, bytes) {
      await using file = await openDigests(disk);
      return (await file.read(Buffer.alloc(bytes), 0, bytes, at)).buffer;
    },
    async writeDigests(disk, at, bytes) {
      await using file = await openDigests(disk);
      await file.write(bytes, 0, bytes.length, at);
    },
    readState: () => readText(state),
    writeState: (text) => replaceFileAsync(state, text),
  };
}
