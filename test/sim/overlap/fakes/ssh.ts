/** Replaces src/hosts/ssh.ts. */
import type { Ssh } from '../../../../src/hosts/ssh.js';
import { Site } from '../site.js';

export * from '../../../../src/hosts/ssh.js';

export function startSsh(destination: string, words: readonly string[]): Ssh {
  return Site.current.connect(destination, words);
}

export const startOn = startSsh;
