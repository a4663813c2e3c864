/** Asking the operator before something is lost. */
import { createInterface } from 'node:readline/promises';

import { FalconError } from '../lib/errors.js';
import type { Output } from './command.js';

/** Errors: USAGE without a terminal, INTERRUPTED with `declined` unless the operator types `wanted`. */
export async function askToType(
  {
    purpose,
    wanted,
    declined,
  }: { readonly purpose: string; readonly wanted: string; readonly declined: string },
  output: Output,
): Promise<void> {
  if (!process.stdin.isTTY)
    throw new FalconError('USAGE', '--yes is missing, and there is no terminal to ask on');
  output.say(`${purpose}, type ${wanted}:`);
  const lines = createInterface({ input: process.stdin });
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  const answer = await Promise.race([lines.question(''), closed]);
  lines.close();
  if (answer.trim() !== wanted) throw new FalconError('INTERRUPTED', declined);
}
