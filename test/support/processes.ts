/** Looks at any user's processes by their arguments and pids. The product must not: see src/lib/process-identity.ts. */
import { readdirSync } from 'node:fs';
import { basename } from 'node:path';

import { readTrimmed } from '../../src/lib/optional-file.js';
import { commandLine, hasWords } from '../../src/lib/processes.js';

/** True if the arguments of `pid` contain `words`, in this order and next to each other. */
export function runsWith(pid: number, words: readonly string[]): boolean {
  return hasWords(commandLine(pid) ?? [], words);
}

/** Pids of the live processes whose program's name starts with `program`. A text is looked for anywhere in their arguments. */
export function findProcesses(
  program: string,
  wanted: string | ((args: readonly string[]) => boolean),
): number[] {
  const pids = readdirSync('/proc').filter((name) => /^[0-9]+$/.test(name));
  return pids.map(Number).filter((pid) => {
    const args = commandLine(pid);
    if (args === null || !basename(args[0] ?? '').startsWith(program)) return false;
    return typeof wanted === 'string' ? args.some((arg) => arg.includes(wanted)) : wanted(args);
  });
}

/** It has closed its files too, which it does long after its arguments are gone. */
export function hasEnded(pid: number): boolean {
  const status = readTrimmed(`/proc/${pid}/status`);
  return status === null || (/^State:\s+[ZX]/m.test(status) && /^Threads:\s+[01]$/m.test(status));
}
