/** What readelf shows of a file's hardening. */
import { execFileSync } from 'node:child_process';
import { lstatSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const marks: Readonly<Record<string, RegExp>> = {
  'position independence': /^\s*Type:\s+DYN/m,
  'non-executable stack': /^\s*GNU_STACK.* RW /m,
  RELRO: /^\s*GNU_RELRO/m,
  'immediate binding': /BIND_NOW|Flags:.* NOW/,
  'stack protector': /__stack_chk_fail/,
  'fortified calls': /__\w+_chk@/,
};

/** Sorted, and relative to `folder`. */
export function elfFilesIn(folder: string): string[] {
  const isElf = (path: string): boolean =>
    lstatSync(path).isFile() && readFileSync(path).toString('latin1', 0, 4) === '\x7fELF';
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => isElf(join(folder, name)))
    .sort();
}

export function missingHardening(path: string): string[] {
  const options = ['--wide', '--file-header', '--program-headers', '--dynamic', '--dyn-syms'];
  const shown = execFileSync('readelf', [...options, path], {
    encoding: 'utf8',
    env: { ...process.env, LC_ALL: 'C' },
    maxBuffer: Infinity,
  });
  return Object.keys(marks).filter((name) => !marks[name]!.test(shown));
}
