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
  if ((await readAnswer()) !== wanted) throw new FalconError('INTERRUPTED', declined);
}

/** For a terminal. Anything but a yes is a no, also a signal that the command catches. */
export async function askYesOrNo(question: string, output: Output): Promise<boolean> {
  output.say(`${question} [y/N]`);
  return /^y(es)?$/i.test(await readAnswer());
}

/** Empty after a signal. */
async function readAnswer(): Promise<string> {
  const lines = createInterface({ input: process.stdin });
  const close = (): void => lines.close();
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  process.once('SIGINT', close).once('SIGTERM', close);
  const answer = await Promise.race([lines.question(''), closed]);
  process.off('SIGINT', close).off('SIGTERM', close);
  close();
  return answer.trim();
}
