/**
 * Checks the descriptors that a QEMU hands over. A guest may control its QEMU, and the daemon uses them as root.
 *
 * Each must be open for reading and writing, so it gives access to nothing that QEMU could not change itself. That excludes
 * O_PATH, which needs no permission on its file.
 */
import { closeSync, constants, fstatSync, readFileSync, readlinkSync, type Stats } from 'node:fs';
import { basename } from 'node:path';

import { onExit } from '../../lib/on-exit.js';
import { loadNative } from '../addon/native.js';

export type Expected =
  | { readonly kind: 'socket' | 'tap' | 'file' }
  | { readonly kind: 'memfd'; readonly maxBytes: number }
  /** `name`: of its file, unless that has been removed. */
  | { readonly kind: 'guest memory'; readonly name: string };

const accessModeMask = 3;
/** /dev/net/tun, and /dev/null, which a frozen guest has in its place. */
const tapDevices = [(10 << 8) | 200, (1 << 8) | 3];

/** null: it is what it should be. Errors: those of the file system, GUEST_MEMORY. */
export function whyRefused(fd: number, expected: Expected): string | null {
  const flags = /^flags:\s+([0-7]+)$/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, 'latin1'))?.[1] ?? '0';
  if ((parseInt(flags, 8) & accessModeMask) !== constants.O_RDWR)
    return 'is not open for reading and writing';
  const facts = fstatSync(fd);
  if (!isOfKind(fd, facts, expected)) return `is no ${expected.kind}`;
  if ('maxBytes' in expected && facts.size > expected.maxBytes)
    return `has more than ${expected.maxBytes} bytes`;
  return null;
}

function isOfKind(fd: number, facts: Stats, expected: Expected): boolean {
  switch (expected.kind) {
    case 'socket':
      return facts.isSocket();
    case 'tap':
      return facts.isCharacterDevice() && tapDevices.includes(facts.rdev);
    case 'file':
      return facts.isFile();
    case 'memfd':
      return facts.isFile() && facts.dev === memfdDevice();
    case 'guest memory':
      return (
        facts.isFile() &&
        facts.uid === process.geteuid?.() &&
        (facts.nlink === 0 || basename(readlinkSync(`/proc/self/fd/${fd}`)) === expected.name)
      );
  }
}

function memfdDevice(): number {
  const fd = loadNative().makeAnonymousFile('probe');
  using _ = onExit(() => closeSync(fd));
  return fstatSync(fd).dev;
}
