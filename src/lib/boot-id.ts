/** Identifies this boot of the machine. */
import { readFileSync } from 'node:fs';

let id: string | undefined;

export function bootId(): string {
  return (id ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim());
}
