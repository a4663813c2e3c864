/** The real file system. */
import { closeSync, fsync, fsyncSync, linkSync, openSync, readSync, rmSync, write, writeSync } from 'node:fs';
import { promisify } from 'node:util';

import { syncDirectory } from '../lib/forced-file.js';
import type { FileSystem } from '../ports/file-system.js';

export const realFileSystem: FileSystem = {
  open: (path, how) => openSync(path, how === 'create' ? 'wx+' : 'r+', 0o600),
  close: (file) => closeSync(file),
  read: (file, into, position) => readSync(file, into, 0, into.length, position),
  write: (file, from, position) => writeSync(file, from, 0, from.length, position),
  sync: (file) => fsyncSync(file),
  writeAsync: async (file, from, position) =>
    (await promisify(write)(file, from, 0, from.length, position)).bytesWritten,
  syncAsync: promisify(fsync),
  syncDirectory,
  link: (existing, path) => linkSync(existing, path),
  remove: (path) => rmSync(path, { force: true }),
};
