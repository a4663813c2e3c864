/** Finds the command that a command line names, and runs it under the VM's lock if its entry in the table asks for that. */
import { asCommand, finishLocalSessions } from '../hosts/sessions.js';
import { withLock } from '../hosts/vm-lock.js';
import { exitCodes, FalconError, formatError } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import { rememberVm, resolveVm } from '../operations/known-vms.js';
import { helpRequested, parseCommandLine, type Command, type Options, type Output } from './command.js';
import { commandNames, loadCommand, loadGroups, lockTermsOf } from './commands.js';
import { withQuestions } from './consent.js';
import { commandHelp, overview } from './help.js';
import { printVersion } from './version.js';

/** Returns the exit code. */
export async function runCommandLine(given: readonly string[], output: Output): Promise<number> {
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
  if (!commandNames.includes(verb)) return explain(verb, given[0] === 'help', output);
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
  const { directory, options } = parsed;
  return asCommand(verb, output.say, () =>
    run(command, directory, options, output).finally(finishLocalSessions),
  );
}

async function run(command: Command, given: string, options: Options, output: Output): Promise<number> {
  if (command.placeless === true)
    return withQuestions(output, (attempt) => command.run(given, options, attempt));
  const directory = command.creates === true ? given : resolveVm(given);
  rememberVm(directory);
  const terms = lockTermsOf(command.name, options);
  const code = await withQuestions(output, (attempt) => {
    const work = (): Promise<number> => command.run(directory, options, attempt);
    return terms === null ? work() : withLock(directory, terms, work);
  });
  if (command.creates === true) rememberVm(directory);
  return code;
}

/** A word that is no command. After `falcon help` it may be a code. Errors: USAGE. */
async function explain(word: string, afterHelp: boolean, output: Output): Promise<number> {
  const text = afterHelp ? (await import('./code-help.js')).codeHelp(word) : null;
  if (text === null)
    throw new FalconError('USAGE', `no command ${JSON.stringify(word)} (falcon --help lists them)`);
  output.out(text);
  return exitCodes.ok;
}
