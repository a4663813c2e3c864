/**
 * Runs a command of `falcon` in a process of its own. A dead mount then blocks only that process, and the signal that stops
 * the server does not interrupt a change halfway.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { FalconError, remoteError } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import type { Output } from '../operations/output.js';

export const falconProgram = join(repositoryRoot, 'dist/src/cli/main.js');

/** The error that the command has printed; null: none. */
export function printedError(errors: string): FalconError | null {
  const [, code, message = ''] = /^falcon: ([A-Z_]+): (.*)$/m.exec(errors) ?? [];
  return code === undefined ? null : remoteError(code, message);
}

/** Errors: those of the command. */
export async function runFalcon(words: readonly string[], output: Output): Promise<void> {
  const child = spawn(process.execPath, [falconProgram, ...words], {
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
  });
  let last = '';
  createInterface(child.stdout).on('line', output.out);
  createInterface(child.stderr).on('line', (line) => output.say((last = line)));
  const [status, signal] = (await once(child, 'close')) as [number | null, string | null];
  if (status === 0) return;
  throw (
    printedError(last) ?? new FalconError('INTERNAL', `falcon ${words[0]} has ended with ${status ?? signal}`)
  );
}
