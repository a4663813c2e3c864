/** The pages of docs/reference, from the tables that the program itself uses. */
import { adminRequests } from '../../src/api/admin/admin-requests.js';
import { configSchema } from '../../src/api/config/config.js';
import type { RequestTable } from '../../src/api/admin/request-table.js';
import type { Command } from '../../src/cli/command.js';
import { loadGroups } from '../../src/cli/commands.js';
import { optionHelp, optionLabel, sentence, synopsis } from '../../src/cli/help.js';
import { examples } from '../../src/cli/examples.js';
import { type UnreadyCode, unreadyTexts } from '../../src/health/faults.js';
import { hostRequests } from '../../src/hosts/host-requests.js';
import { bounds } from '../../src/lib/bounds.js';
import { type ErrorCode, errorTable, exitCodeTable } from '../../src/lib/errors.js';
import { remedies } from '../../src/lib/remedies.js';
import { readinessRemedies } from '../../src/operations/check/readiness-findings.js';
import { fieldHead, fieldRow, fieldsOf } from './fields.js';
import { block, code, escaped, page, table } from './markdown.js';

/** By their paths in the repository. */
export async function referencePages(): Promise<Record<string, string>> {
  return {
    'docs/reference/cli.md': await cliPage(),
    'docs/reference/configuration.md': configurationPage(),
    'docs/reference/errors.md': errorsPage(),
    'docs/reference/api.md': apiPage(),
  };
}

async function cliPage(): Promise<string> {
  const groups = await loadGroups();
  const link = ({ name }: Command): string => `[${name}](#falcon-${name.replaceAll(' ', '-')})`;
  return page('Commands', [
    '`falcon help COMMAND` prints the same text. `DIR` is a cluster directory, or the name of a VM that `falcon list` shows. ' +
      'Defaults are in brackets. [Errors](errors.md) lists the exit codes.',
    table(
      ['Task', 'Commands'],
      groups.map(({ title, commands }) => [title, commands.map(link).join(', ')]),
    ),
    ...groups.flatMap(({ title, commands }) => [`## ${title}`, ...commands.flatMap(commandSection)]),
  ]);
}

function commandSection(command: Command): string[] {
  const rows = Object.entries(command.options).map(([name, spec]) => [
    code(optionLabel(name, spec)),
    escaped(optionHelp(spec)),
  ]);
  // Indented lines are examples or aligned lists.
  const runs = command.about.match(/(?:^ .*\n?)+|(?:^\S.*\n?)+/gm) ?? [];
  return [
    `### falcon ${command.name}`,
    escaped(sentence(command.summary)),
    block([`${synopsis(command)} [options]`]),
    ...runs.map((run) => run.trimEnd()).map((run) => (run.startsWith(' ') ? block([run]) : escaped(run))),
    ...(examples[command.name] === undefined ? [] : [block([...examples[command.name]!])]),
    ...(rows.length === 0 ? [] : [table(['Option', 'Meaning'], rows)]),
  ];
}

function configurationPage(): string {
  const fields = fieldsOf(configSchema);
  const top = fields.filter(({ path }) => !path.includes('.'));
  return page('Configuration fields', [
    'Every field of `falcon.json`. Unknown fields are refused. [Configuration](../configuration.md) explains how to change them.',
    table(fieldHead, top.filter(({ isSection }) => !isSection).map(fieldRow)),
    ...top
      .filter(({ isSection }) => isSection)
      .flatMap(({ path, description }) => [
        `## ${path}`,
        description,
        table(
          fieldHead,
          fields
            .filter((one) => one.path.startsWith(`${path}.`) || one.path.startsWith(`${path}[`))
            .map(fieldRow),
        ),
      ]),
  ]);
}

function errorsPage(): string {
  const codes = (Object.keys(errorTable) as ErrorCode[]).sort();
  return page('Errors', [
    'An error is one line, `falcon: CODE: message: detail`. Scripts may rely on the code and the exit code, but not on the text. ' +
      "Some codes appear only in a daemon's log, in `falcon status` or in `falcon events`. `falcon help CODE` prints a code's row.",
    '## Exit codes',
    table(
      ['Exit', 'Meaning'],
      exitCodeTable.map(([exit, meaning]) => [String(exit), meaning]),
    ),
    '## Error codes',
    table(
      ['Code', 'Exit', 'Message', 'Remedy'],
      codes.map((name) => [code(name), String(errorTable[name].exit), errorTable[name].text, remedies[name]]),
    ),
    '## Readiness codes',
    'They say why a running member does not count for protection. `falcon status` and `falcon health --json` show them.',
    table(
      ['Code', 'Cause', 'Remedy'],
      (Object.keys(unreadyTexts) as UnreadyCode[])
        .sort()
        .map((name) => [
          code(name),
          sentence(unreadyTexts[name]),
          escaped(sentence(readinessRemedies[name])),
        ]),
    ),
  ]);
}

function apiPage(): string {
  return page('Requests', [
    'Each daemon listens on the Unix socket `DIR/NODE/admin.sock`, which only its owner can open. Requests and replies are JSON objects, one per line:',
    block([
      '{"id": 1, "method": "sync", "params": {"node": "h2"}}',
      '{"id": 1, "result": {...}}',
      '{"id": 1, "error": {"code": "NOT_PRIMARY", "message": "...", "detail": "..."}}',
    ]),
    'An error has a [code](errors.md), the whole `message` and its `detail`. `path` names a wrong parameter, and `node` the member concerned, where they apply. ' +
      'A daemon that lacks a request replies with `METHOD_UNKNOWN`. ' +
      `Unknown parameters are ignored. A line has at most ${bounds.adminLineMaxBytes} bytes and ${bounds.jsonDepthMax} levels of nesting.`,
    '## Admin requests',
    ...requestSections(adminRequests, ''),
    '## Host requests',
    '`falcon-host serve` speaks the same protocol on its standard input and output. Falcon runs it over ssh; it is not meant for other programs.',
    ...requestSections(hostRequests, 'host: '),
  ]);
}

function requestSections(requests: RequestTable, prefix: string): string[] {
  return Object.entries(requests).flatMap(([method, { description, params, result }]) => {
    const rows = fieldsOf(params).map(fieldRow);
    return [
      `### ${prefix}${method}`,
      `${description} Result: ${result.description}.`,
      ...(rows.length === 0 ? [] : [table(fieldHead, rows)]),
    ];
  });
}
