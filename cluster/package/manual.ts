/**
 * Writes what the package has for people at a shell, from the same table as `--help`: `falcon.1` and the completion of bash.
 *   node dist/cluster/package/manual.js FOLDER
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { synopsis } from '../../src/cli/command.js';
import type { Command } from '../../src/cli/command.js';
import { loadGroups } from '../../src/cli/commands.js';
import { exitCodeTable } from '../../src/lib/errors.js';
import { version } from '../../src/lib/formats.js';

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

function completion(): string {
  const cases = commands.map(({ name, options }) => {
    const words = [...Object.keys(options), 'help'].map((option) => `--${option}`);
    return `    '${name}') words='${words.join(' ')}' ;;`;
  });
  const firsts = [...new Set(commands.map(({ name }) => name.split(' ')[0]))].join(' ');
  const pairs = commands.map(({ name }) => name.split(' ')).filter(({ length }) => length > 1);
  const heads = [...new Set(pairs.map(([first]) => first))];
  const groups = heads.map((head) => {
    const seconds = pairs.filter(([first]) => first === head).map(([, second]) => second);
    return `      ${head}) words='${seconds.join(' ')}' ;;`;
  });
  return [
    '# Completion of falcon for bash.',
    '_falcon() {',
    '  local current=${COMP_WORDS[COMP_CWORD]} verb=${COMP_WORDS[1]} words=',
    '  if ((COMP_CWORD == 1)); then',
    `    COMPREPLY=($(compgen -W '${firsts} help --help --version' -- "$current"))`,
    '    return',
    '  fi',
    '  if ((COMP_CWORD == 2)); then',
    '    case $verb in',
    ...groups,
    '    esac',
    '  fi',
    '  if [[ -n $words ]]; then',
    '    COMPREPLY=($(compgen -W "$words" -- "$current"))',
    '    return',
    '  fi',
    `  case $verb in ${heads.join(' | ')}) verb="$verb \${COMP_WORDS[2]}" ;; esac`,
    '  case $verb in',
    ...cases,
    '  esac',
    '  if [[ $current == -* ]]; then',
    '    COMPREPLY=($(compgen -W "$words" -- "$current"))',
    '  else',
    '    COMPREPLY=($(compgen -d -- "$current") $(compgen -W "$(ls /var/lib/falcon 2>/dev/null)" -P /var/lib/falcon/ -- "${current#/var/lib/falcon/}"))',
    '  fi',
    '}',
    'complete -o filenames -F _falcon falcon',
    '',
  ].join('\n');
}

const [folder = '.'] = process.argv.slice(2);
writeFileSync(join(folder, 'falcon.1'), manual());
writeFileSync(join(folder, 'falcon.bash'), completion());
