#!/usr/bin/env node
/** `falcon`, the operator's command: finds the verb, runs it, and turns what it throws into a line and an exit code. */
import { obeyEnvironment } from '../hosts/token.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import { falconCommand } from '../lib/shell.js';
import { rememberVm, resolveVm } from '../operations/known-vms.js';
import { helpRequested, parseCommandLine } from './command.js';
import { commandNames, loadCommand, loadGroups } from './commands.js';
import { commandHelp, overview } from './help.js';
import { terminalOutput } from './terminal.js';
import { printVersion } from './version.js';

const output = terminalOutput(process.stdout, process.stderr);

async function main(given: readonly string[]): Promise<number> {
  const args = given[0] === 'help' ? [...given.slice(1), '--help'] : given;
  const [first, second] = args;
  if (first === undefined) throw new FalconError('USAGE', 'a command is missing (falcon --help lists them)');
  if (first === '--version') {
    printVersion(repositoryRoot, output);
    return exitCodes.ok;
  }
  // Like `host add` and `host list`.
  const family = commandNames.filter((name) => name.startsWith(`${first} `));
  if (family.length > 0 && second === undefined)
    throw new FalconError(
      'USAGE',
      `a command is missing: ${family.join(', ')} (falcon ${first} --help describes them)`,
    );
  const words = family.length > 0 ? 2 : 1;
  if (['--help', '-h'].includes(args[words - 1] ?? '')) {
    output.out(overview(await loadGroups(family.length > 0 ? family : commandNames)));
    return exitCodes.ok;
  }
  const verb = args.slice(0, words).join(' ');
  const rest = args.slice(words);
  if (!commandNames.includes(verb)) return explain(verb, given[0] === 'help');
  const command = await loadCommand(verb);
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

/** A word that is no command. After `falcon help` it may be a code. Errors: USAGE. */
async function explain(word: string, afterHelp: boolean): Promise<number> {
  const text = afterHelp ? (await import('./code-help.js')).codeHelp(word) : null;
  if (text === null)
    throw new FalconError('USAGE', `no command ${JSON.stringify(word)} (falcon --help lists them)`);
  output.out(text);
  return exitCodes.ok;
}

// A reader that closes the pipe early (`falcon status | head -1`) is no error.
process.stdout.on('error', () => process.exit(process.exitCode ?? exitCodes.ok));

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  const { code, exit } = asFalconError(error);
  output.say(formatError(error));
  // Scripts and other hosts take the last line for the error.
  if (process.stderr.isTTY && code !== 'USAGE')
    output.say(`For the remedy, run: ${falconCommand('help', code)}`);
  process.exitCode = exit;
} finally {
  output.meter?.(null);
}
