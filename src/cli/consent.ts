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

/** For a terminal. Anything but a yes is a no, also a signal that the command catches. */
export async function askYesOrNo(question: string, output: Output): Promise<boolean> {
  output.say(`${question} [y/N]`);
  const lines = createInterface({ input: process.stdin });
  const close = (): void => lines.close();
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  process.once('SIGINT', close).once('SIGTERM', close);
  const answer = await Promise.race([lines.question(''), closed]);
  process.off('SIGINT', close).off('SIGTERM', close);
  close();
  return /^y(es)?$/i.test(answer.trim());
}
