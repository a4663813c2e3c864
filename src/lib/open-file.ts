/** A file descriptor for `using`. */
import { closeSync, openSync } from 'node:fs';

export interface OpenFile extends Disposable {
  readonly fd: number;
}

/** Errors: those of the file system. */
export function openFile(...what: Parameters<typeof openSync>): OpenFile {
  const fd = openSync(...what);
  return { fd, [Symbol.dispose]: () => closeSync(fd) };
}
