/** The help of the commands and of the codes. */
import t from 'tap';

import { codeHelp } from '../../src/cli/code-help.js';
import { parseCommandLine } from '../../src/cli/command.js';
import { commandNames, loadCommand, loadGroups } from '../../src/cli/commands.js';
import { examples } from '../../src/cli/examples.js';
import { commandHelp, helpWidth, overview } from '../../src/cli/help.js';
import { unreadyTexts } from '../../src/health/faults.js';
import { errorTable } from '../../src/lib/errors.js';

const tooWide = (text: string): string[] => text.split('\n').filter((line) => line.length > helpWidth);

void t.test("a command's help begins with its summary, and fits the terminal", async (t) => {
  t.same(tooWide(overview(await loadGroups())), []);
  for (const command of await Promise.all(commandNames.map(loadCommand))) {
    const help = commandHelp(command);
    t.ok(help.replaceAll('\n', ' ').toLowerCase().startsWith(command.summary.toLowerCase()), command.name);
    t.same(tooWide(help), []);
  }
});

void t.test('every example is accepted by its command', async (t) => {
  for (const [name, lines] of Object.entries(examples)) {
    const command = await loadCommand(name);
    for (const line of lines) {
      const words = line.replace(`falcon ${name}`, '').match(/\S+/g) ?? [];
      t.doesNotThrow(() => parseCommandLine(command, words), line);
    }
  }
});

void t.test('every code has a cause and a remedy', async (t) => {
  const codes = [...Object.keys(errorTable), ...Object.keys(unreadyTexts)];
  const isAnswered = (code: string): boolean =>
    /^\w+\n\nCause: +\S.{5}[^]*\nRemedy: \S.{5}/.test(codeHelp(code) ?? '');
  t.same(
    codes.filter((code) => !isAnswered(code)),
    [],
  );
  t.same(
    codes.flatMap((code) => tooWide(codeHelp(code)!)),
    [],
  );
  t.equal(codeHelp('not_primary:'), codeHelp('NOT_PRIMARY'));
  for (const word of ['constructor', 'NO_SUCH_CODE', '']) t.equal(codeHelp(word), null);
});
