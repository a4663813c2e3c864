/** What a verb of the command line is, and how its arguments are read. */
import { parseArgs } from 'node:util';

import { FalconError, messageOf } from '../lib/errors.js';
import type { Output } from '../operations/output.js';

export type { Output };

export interface OptionSpec {
  readonly type: 'boolean' | 'string';
  /** May be given several times. */
  readonly multiple?: true;
  /** Name of the value in the help. */
  readonly value?: string;
  readonly choices?: readonly string[];
  /** What it is if it is not given. */
  readonly fallback?: string;
  readonly help: string;
}

export type OptionSpecs = Readonly<Record<string, OptionSpec>>;

type Values = Readonly<Record<string, string | boolean | (string | boolean)[] | undefined>>;

export class Options {
  private readonly command: Command;
  private readonly values: Values;
  /** The names of the options on the command line. */
  readonly typed: readonly string[];

  constructor(command: Command, values: Values, typed: readonly string[] = []) {
    this.command = command;
    this.values = values;
    this.typed = typed;
  }

  /** false also if it has a fallback. */
  isTyped(name: string): boolean {
    return this.typed.includes(name);
  }

  flag(name: string): boolean {
    return this.values[name] === true;
  }

  /** The option's value, its fallback, or null. */
  value(name: string): string | null {
    const value = this.values[name];
    return typeof value === 'string' ? value : null;
  }

  /** Of an option that may be given several times. */
  all(name: string): readonly string[] {
    const value = this.values[name];
    return Array.isArray(value) ? value.map(String) : [];
  }

  /** Errors: USAGE if it is not given. */
  needed(name: string): string {
    const value = this.value(name);
    const label = name === this.command.operand ? name : `--${name}`;
    if (value === null) throw usage(this.command, `${label} is missing`);
    return value;
  }
}

export interface Command {
  readonly name: string;
  readonly summary: string;
  /** A paragraph for its help. */
  readonly about: string;
  readonly options: OptionSpecs;
  /** Name of a second argument behind DIR, which Options.value(name) has then. */
  readonly operand?: string;
  /** The operand may be given several times, and Options.all(name) has it. */
  readonly repeatsOperand?: true;
  /** There is no DIR: its options name its subject. */
  readonly placeless?: true;
  /** It makes DIR, so DIR is never the name of a known VM. */
  readonly creates?: true;
  /** DIR if none is given. */
  readonly place?: string;
  /** The exit code for a wrong command line, where a convention asks for another than the usual one. */
  readonly usageExit?: number;
  /** Returns the exit code; errors are thrown as FalconError. */
  run(directory: string, options: Options, output: Output): Promise<number>;
}

export const helpRequested = Symbol('help requested');

/** Reads what follows the verb. Errors: USAGE. */
export function parseCommandLine(
  command: Command,
  args: readonly string[],
): { directory: string; options: Options } | typeof helpRequested {
  const specs = Object.entries(command.options);
  let parsed;
  try {
    parsed = parseArgs({
      args: [...args],
      strict: true,
      allowPositionals: true,
      options: {
        help: { type: 'boolean', short: 'h' },
        ...Object.fromEntries(
          specs.map(([name, { type, multiple = false }]) => [name, { type, multiple }] as const),
        ),
      },
    });
  } catch (error) {
    throw usage(command, firstSentence(messageOf(error)));
  }
  const given: Values = parsed.values;
  if (given['help'] === true) return helpRequested;
  const values = Object.fromEntries(
    specs.map(([name, spec]) => [name, given[name] ?? spec.fallback] as const),
  );
  for (const [name, spec] of specs) checkChoice(command, name, spec, values[name]);
  const before =
    command.placeless === true ? ['.'] : parsed.positionals.length > 0 ? [] : (command.place ?? []);
  const [directory, ...rest] = [before, parsed.positionals].flat();
  if (directory === undefined || directory === '') throw usage(command, 'DIR is missing');
  const { operand } = command;
  const repeats = command.repeatsOperand === true;
  const surplus = repeats ? undefined : operand === undefined ? rest[0] : rest[1];
  if (surplus !== undefined) throw usage(command, `unexpected argument ${JSON.stringify(surplus)}`);
  const more = operand === undefined ? {} : { [operand]: repeats ? rest : rest[0] };
  return { directory, options: new Options(command, { ...values, ...more }, Object.keys(given)) };
}

function usage(command: Command, what: string): FalconError {
  const help = command.name === '' ? '--help' : `falcon ${command.name} --help`;
  return new FalconError('USAGE', `${what} (${help} lists what there is)`);
}

function checkChoice(command: Command, name: string, spec: OptionSpec, value: unknown): void {
  if (spec.choices === undefined || typeof value !== 'string' || spec.choices.includes(value)) return;
  throw usage(command, `--${name} must be ${spec.choices.join(' or ')}, not ${JSON.stringify(value)}`);
}

/** Node's own messages add an explanation. One sentence is enough here. */
function firstSentence(message: string): string {
  return (message.split(/\. |\n/)[0] ?? message).replace(/\.$/, '');
}
