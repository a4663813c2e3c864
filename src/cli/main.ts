#!/usr/bin/env node
/** `falcon`, the operator's command: finds the verb, runs it, and turns what it throws into a line and an exit code. */
import { obeyEnvironment } from '../hosts/token.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../lib/errors.js';
import { version } from '../lib/formats.js';
import { rememberVm, resolveVm } from '../operations/known-vms.js';
import { commandHelp, helpRequested, overview, parseCommandLine } from './command.js';
import type { Output } from './command.js';
import { commands } from './commands.js';

const output: Output = {
  out: (line) => process.stdout.write(`${line}\n`),
  say: (line) => process.stderr.write(`${line}\n`),
};

async function main(args: readonly string[]): Promise<number> {
  // These have verbs of their own.
  const groups = new Set(commands.flatMap(({ name }) => (name.includes(' ') ? name.split(' ')[0] : [])));
  const words = groups.has(args[0]) && args.length > 1 ? 2 : 1;
  const verb = args.length === 0 ? undefined : args.slice(0, words).join(' ');
  const rest = args.slice(words);
  if (verb === undefined) throw new FalconError('USAGE', 'a command is missing (falcon --help lists them)');
  if (verb === '--help' || verb === '-h') {
    output.out(overview(commands));
    return exitCodes.ok;
  }
  if (verb === '--version') {
    output.out(version);
    return exitCodes.ok;
  }
  const group = commands.filter(({ name }) => groups.has(args[0]) && name.startsWith(`${args[0]} `));
  if (group.length > 0 && args.length === 1) {
    const verbs = group.map(({ name }) => name).join(', ');
    throw new FalconError('USAGE', `a command is missing: ${verbs} (falcon ${verb} --help describes them)`);
  }
  if (group.length > 0 && ['--help', '-h'].includes(args[1] ?? '')) {
    output.out(overview(group));
    return exitCodes.ok;
  }
  const command = commands.find(({ name }) => name === verb);
  if (command === undefined)
    throw new FalconError('USAGE', `no command ${JSON.stringify(verb)} (falcon --help lists them)`);
  let parsed;
  try {
    parsed = parseCommandLine(command, rest);
  } catch (error) {
    if (command.usageExit === undefined) throw error;
    output.say(formatError(error));
    return command.usageExit;
  }
  if (parsed === helpRequested) {
    output.out(commandHelp(command));
    return exitCodes.ok;
  }
  obeyEnvironment();
  if (command.placeless === true) return command.run(parsed.directory, parsed.options, output);
  const directory = command.creates === true ? parsed.directory : resolveVm(parsed.directory);
  rememberVm(directory);
  const code = await command.run(directory, parsed.options, output);
  if (command.creates === true) rememberVm(directory);
  return code;
}

// A reader that closes the pipe early (`falcon status | head -1`) is no error.
process.stdout.on('error', () => process.exit(process.exitCode ?? exitCodes.ok));

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  output.say(formatError(error));
  process.exitCode = asFalconError(error).exit;
}
