/** `falcon help CODE`: the cause and the remedy of an error or readiness code. */
import { posix } from 'node:path';

import { errorTable, exitCodeTable, isErrorCode } from '../lib/errors.js';
import { remedies } from '../lib/remedies.js';
import { explainReadiness } from '../operations/check/readiness-findings.js';
import { sentence, wrapped } from './help.js';

/** null: there is no such code. */
export function codeHelp(given: string): string | null {
  const code = given.toUpperCase().replace(/:$/, '');
  const unready = explainReadiness(code);
  if (unready !== null) {
    const cause = `A running member does not count for protection: ${unready.cause}`;
    return lines(code, { Cause: cause, Remedy: unready.remedy });
  }
  if (!isErrorCode(code)) return null;
  const { text, exit } = errorTable[code];
  const meaning = exitCodeTable.find(([one]) => one === exit)?.[1];
  return lines(code, { Cause: text, Remedy: withoutLinks(remedies[code]), Exit: `${exit}: ${meaning}` });
}

function lines(code: string, fields: Readonly<Record<string, string>>): string {
  const head = (name: string): string => `${name}:`.padEnd('Remedy: '.length);
  const rows = Object.entries(fields).flatMap(([name, text]) => wrapped(sentence(text), head(name)));
  return [code, '', ...rows].join('\n');
}

function withoutLinks(markdown: string): string {
  return markdown.replaceAll(
    /\[([^\]]*)\]\(([^)#]*)[^)]*\)/g,
    (_link, text: string, page: string) => `${text} (${posix.join('docs/reference', page)})`,
  );
}
