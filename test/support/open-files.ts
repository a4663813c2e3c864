import { readdirSync, readlinkSync } from 'node:fs';

/** The files below `directory` that this process has open, removed ones too. */
export function openFilesIn(directory: string): string[] {
  const paths = readdirSync('/proc/self/fd').map((fd) => {
    try {
      return readlinkSync(`/proc/self/fd/${fd}`);
    } catch {
      return '';
    }
  });
  return paths.filter((path) => path.startsWith(`${directory}/`));
}
