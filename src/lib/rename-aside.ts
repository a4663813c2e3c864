/** Moving a directory out of the way without replacing one that was moved before. */
import { existsSync, renameSync } from 'node:fs';

/** To `<stem>-1`, or the first free number. Returns that path. Errors: those of the file system. */
export function renameAside(path: string, stem: string): string {
  let number = 1;
  while (existsSync(`${stem}-${number}`)) number++;
  renameSync(path, `${stem}-${number}`);
  return `${stem}-${number}`;
}
