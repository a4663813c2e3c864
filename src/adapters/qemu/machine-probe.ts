/** The machine types of a QEMU. */
import { says } from '../../lib/processes.js';

export function machineTypesOf(binary: string): string[] {
  return says(binary, '-machine', 'help')?.match(/^\S+/gm) ?? [];
}
