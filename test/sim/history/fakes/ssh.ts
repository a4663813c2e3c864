/** Replaces src/hosts/ssh.ts. */
import type { Ssh } from '../../../../src/hosts/ssh.js';
import { World } from '../world.js';

export * from '../../../../src/hosts/ssh.js';

export function startSsh(destination: string, words: readonly string[]): Ssh {
  return World.current.connect(destination, words);
}

export const startOn = startSsh;
export const startSshAsUser = startSsh;
