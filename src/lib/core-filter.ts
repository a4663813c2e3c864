/**
 * Keeps memory out of the core dumps that the kernel writes. falcond and QEMU map the guest's memory, and copy parts of it.
 *
 * RLIMIT_CORE is not enough: the kernel ignores it if kernel.core_pattern names a program, such as apport or ABRT. The filter
 * applies to every core dump, and children inherit it across exec. See core(5).
 */
import { writeFileSync } from 'node:fs';

import { errnoOf } from './errors.js';

/** Errors: those of the file system. */
export function excludeMemoryFromCores(pid: number | 'self'): void {
  try {
    writeFileSync(`/proc/${pid}/coredump_filter`, '0');
  } catch (error) {
    // The kernel writes no core dumps, or the process has exited.
    if (errnoOf(error) !== 'ENOENT' && errnoOf(error) !== 'ESRCH') throw error;
  }
}
