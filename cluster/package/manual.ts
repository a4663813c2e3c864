/**
 * Writes what the package has for people at a shell, from the same table as `--help`: `falcon.1` and the completion of bash.
 *   node dist/cluster/package/manual.js FOLDER
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { synopsis } from '../../src/cli/help.js';
import type { Command } from '../../src/cli/command.js';
import { loadGroups } from '../../src/cli/commands.js';
import { exitCodeTable } from '../../src/lib/errors.js';
import { version } from '../../src/lib/formats.js';
import { completion } from './completion.js';

const commands = (await loadGroups()).flatMap((group) => group.commands);

/** A line of text for roff: nothing in it is a request, and a hyphen is one. */
function roff(text: string): string {
  const escaped = text.replaceAll('\\', '\\e').replaceAll('-', '\\-');
  return escaped.replaceAll(/^([.'])/gm, '\\&$1');
}

function commandSection(command: Command): string[] {
  const { about, options } = command;
  return [
    `.SS ${roff(synopsis(command))}`,
    ...about.split('\n').map((line) => (line === '' ? '.PP' : roff(line))),
    ...Object.entries(options).flatMap(([option, { type, value, choices, help, fallback }]) => {
      const argument = type === 'boolean' ? '' : ` ${choices?.join('|') ?? value ?? 'VALUE'}`;
      const otherwise = fallback === undefined || fallback === '' ? '' : ` [${fallback}]`;
      return ['.TP', `.B ${roff(`--${option}${argument}`)}`, roff(`${help}${otherwise}`)];
    }),
  ];
}

function manual(): string {
  return [
    `.TH FALCON 1 "" "falcon ${version}" "Falcon"`,
    '.SH NAME',
    'falcon \\- keeps a virtual machine serving when the host under it dies',
    '.SH SYNOPSIS',
    '.B falcon',
    'COMMAND DIR [options]',
    '.SH DESCRIPTION',
    'DIR is the directory of a cluster. On its hosts that is /var/lib/falcon/CLUSTER; commands work from there, and from the',
    'machine on which the cluster was made. They reach other hosts by ssh, with the keys and known hosts of whoever calls them.',
    '.SH COMMANDS',
    ...commands.flatMap(commandSection),
    '.SH ENVIRONMENT',
    '.TP',
    '.B FALCON_SSH',
    'what is run in place of ssh, with options of its own, such as "ssh \\-F FILE"',
    '.SH FILES',
    '.TP',
    '.B /var/lib/falcon/CLUSTER',
    'configuration, secret, log, votes and disks of a host',
    '.TP',
    '.B falcond@CLUSTER.service',
    'the replica on this host; its log is in the journal',
    '.SH EXIT STATUS',
    ...exitCodeTable.flatMap(([code, meaning]) => ['.TP', `.B ${code}`, roff(meaning)]),
    '',
  ].join('\n');
}

const [folder = '.'] = process.argv.slice(2);
writeFileSync(join(folder, 'falcon.1'), manual());
writeFileSync(join(folder, 'falcon.bash'), completion(commands));
