/** Reads what may be missing or may vanish meanwhile, such as the files of sysfs and procfs. */
import { readdirSync, readFileSync } from 'node:fs';

export function orNull<Value>(read: () => Value): Value | null {
  try {
    return read();
  } catch {
    return null;
  }
}

export function readTrimmed(path: string): string | null {
  return orNull(() => readFileSync(path, 'utf8').trim());
}

export function namesIn(directory: string): string[] {
  return orNull(() => readdirSync(directory)) ?? [];
}
