#!/usr/bin/env node
/** `falcon`, the operator's command: runs its command line, and turns what that throws into a line and an exit code. */
import { asFalconError, exitCodes, formatError } from '../lib/errors.js';
import { falconCommand } from '../lib/shell.js';
import { runCommandLine } from './dispatch.js';
import { terminalOutput } from './terminal.js';

const output = terminalOutput(process.stdout, process.stderr);

// A reader that closes the pipe early (`falcon status | head -1`) is no error.
process.stdout.on('error', () => process.exit(process.exitCode ?? exitCodes.ok));

try {
  process.exitCode = await runCommandLine(process.argv.slice(2), output);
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
