/**
 * Asks the operator before something is lost. No lock is held meanwhile, so a question ends the command's attempt. After the
 * answer the command starts over, and continues only if it comes to the same question.
 */
import { createInterface } from 'node:readline/promises';

import { FalconError } from '../lib/errors.js';
import type { LossConsent } from '../operations/create/losses.js';
import type { Confirm } from '../operations/output.js';
import type { Options, Output } from './command.js';

interface Question {
  readonly purpose: string;
  readonly wanted: string;
  readonly declined: string;
  readonly about: string;
}

class Unanswered extends Error {
  readonly question: Question;

  constructor(question: Question) {
    super(question.purpose);
    this.question = question;
  }
}

/** By the output of an attempt: the question that was answered before it. */
const answered = new WeakMap<Output, string>();

/** Runs `attempt` again after each question. Errors: INTERRUPTED unless the operator types what is wanted, those of `attempt`. */
export async function withQuestions<Result>(
  output: Output,
  attempt: (output: Output) => Promise<Result>,
): Promise<Result> {
  for (let current = output; ;) {
    try {
      return await attempt(current);
    } catch (error) {
      if (!(error instanceof Unanswered)) throw error;
      await askToType(error.question, output);
      current = { ...output };
      answered.set(current, JSON.stringify(error.question));
    }
  }
}

/**
 * For an operation that loses something. It prints the loss, and returns if the operator has agreed to it. `output`: that of
 * an attempt of `withQuestions`. Errors: USAGE without a terminal.
 */
export function consentTo(
  purpose: string,
  declined: string,
  options: Options,
  output: Output,
  print = output.say,
): Confirm {
  return ({ lines, wanted, about = lines.join() }) => {
    const question = { purpose, wanted, declined, about };
    if (answered.get(output) === JSON.stringify(question)) return;
    if (answered.has(output)) output.say('the VM has changed since that question');
    for (const line of lines) print(line);
    if (options.flag('yes')) return;
    if (!process.stdin.isTTY)
      throw new FalconError('USAGE', '--yes is missing, and there is no terminal to ask on');
    throw new Unanswered(question);
  };
}

/** The option of `import` and `protect` that names losses. */
export const dropOption = {
  type: 'string',
  multiple: true,
  value: 'NAME',
  help: 'accept a loss that --check lists, such as that of the disk vdb, of tpm, nvram or a filter',
} as const;

/** `ask` is used only on a terminal, and not for `--check`. */
export function lossConsentOf(options: Options, ask: NonNullable<LossConsent['ask']>): LossConsent {
  return {
    drop: options.all('drop').flatMap((names) => names.split(',')),
    ask: process.stdin.isTTY && !options.flag('check') ? ask : null,
  };
}

/** For a terminal, and a command that holds no lock. Errors: INTERRUPTED with `declined` unless the operator types `wanted`. */
export async function askToType(
  { purpose, wanted, declined }: Omit<Question, 'about'>,
  output: Output,
): Promise<void> {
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
