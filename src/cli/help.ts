/** The help of the command line: the list of commands, and each command's own page. */
import { exitCodeTable } from '../lib/errors.js';
import type { Command, OptionSpec } from './command.js';
import { examples } from './examples.js';

export const helpWidth = 100;
/** A longer option has its text on the next line. */
const labelWidthMax = 30;

/** How a command is written, without its options. */
export function synopsis(
  { name, placeless, place, operand, repeatsOperand }: Command,
  program = 'falcon',
): string {
  const directory = placeless === true ? '' : place === undefined ? 'DIR' : '[DIR]';
  const operands = repeatsOperand === true ? `${operand}...` : (operand ?? '');
  return [program, name, directory, operands].filter((word) => word !== '').join(' ');
}

export function commandHelp(command: Command, program = 'falcon'): string {
  const rows = Object.entries(command.options).map(
    ([name, spec]) => [optionLabel(name, spec), optionHelp(spec)] as const,
  );
  const own = examples[command.name] ?? [];
  const lines = [
    ...wrapped(sentence(command.summary)),
    '',
    `Usage: ${synopsis(command, program)} [options]`,
    '',
    ...reflowed(command.about),
    '',
    ...(own.length === 0
      ? []
      : [own.length === 1 ? 'Example:' : 'Examples:', ...own.map((one) => `  ${one}`), '']),
    'Options:',
    ...columns([...rows, ['-h, --help', 'show this text']]),
  ];
  return lines.join('\n');
}

export function overview(
  groups: readonly { readonly title: string; readonly commands: readonly Command[] }[],
): string {
  const width = Math.max(...groups.flatMap(({ commands }) => commands.map(({ name }) => name.length)));
  return [
    'Keeps a virtual machine serving its clients when the host under it dies.',
    '',
    'Usage: falcon COMMAND DIR [options]',
    '',
    'DIR is a cluster directory, or the name of a VM that falcon list shows.',
    '',
    ...groups.flatMap(({ title, commands }) => [
      `${title}:`,
      ...columns(commands.map(({ name, summary }) => [name.padEnd(width), summary] as const)),
      '',
    ]),
    'Options:',
    ...columns([
      ['-h, --help', 'show this text'],
      ['--version', 'show the version'],
    ]),
    '',
    'More help:',
    ...columns([
      ['falcon help COMMAND', 'describe a command and its options'],
      ['falcon help CODE', 'explain an error or readiness code, such as NOT_PRIMARY'],
    ]),
    '',
    'Exit codes:',
    ...columns(exitCodeTable.map(([code, meaning]) => [String(code), meaning] as const)),
  ].join('\n');
}

export function optionLabel(name: string, spec: OptionSpec): string {
  if (spec.type === 'boolean') return `--${name}`;
  return `--${name} ${spec.choices?.join('|') ?? spec.value ?? 'VALUE'}`;
}

export function optionHelp(spec: OptionSpec): string {
  return spec.fallback === undefined || spec.fallback === '' ? spec.help : `${spec.help} [${spec.fallback}]`;
}

/** With a capital and a full stop. */
export function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${text.endsWith('.') ? '' : '.'}`;
}

/** Breaks a text at spaces. The first line begins with `head`, and the others are indented as far. */
export function wrapped(text: string, head = ''): string[] {
  const [first = '', ...words] = text.split(/\s+/);
  const lines = [`${head}${first}`];
  for (const word of words) {
    if (lines.at(-1)!.length + 1 + word.length > helpWidth) lines.push(`${' '.repeat(head.length)}${word}`);
    else lines.push(`${lines.pop()} ${word}`);
  }
  return lines;
}

/** Paragraphs are wrapped. Indented lines are examples or aligned lists, and stay as they are. */
function reflowed(text: string): string[] {
  const runs = text.match(/(?:^\S.*\n?)+|^ .*\n?|^\n/gm) ?? [];
  return runs.flatMap((run) => (/^\S/.test(run) ? wrapped(run.trimEnd()) : [run.trimEnd()]));
}

function columns(rows: readonly (readonly [left: string, right: string])[]): string[] {
  const width = Math.max(...rows.map(([left]) => (left.length > labelWidthMax ? 0 : left.length)));
  return rows.flatMap(([left, right]) =>
    left.length > width
      ? [`  ${left}`, ...wrapped(right, ' '.repeat(width + 4))]
      : wrapped(right, `  ${left.padEnd(width)}  `),
  );
}
