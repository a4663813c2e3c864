/** Comments use standard terms, and not the older ones that CONTRIBUTING.md lists. */
import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { sourceFiles } from '../support/sources.js';

/** Words that are common in ordinary English too are listed only in their retired phrases. */
const retired: readonly (readonly [words: string, instead: string])[] = [
  ['says?|said|saying|tells?|told|telling', 'reports, outputs, records, notifies or distinguishes'],
  ['hears?|heard|hearing', 'receives or is reachable'],
  ['mails?', 'control message'],
  ['(?<!graphics |sound |smart )cards?', 'NIC'],
  ['(?<!in |brute )force|forces|forcing|(?:un)?forced(?! commands?)', 'fsync'],
  ['anew', 'restart, recreate or reconnect'],
  ['(?:gives?|gave|given|giving) (?:it |them )?up', 'abort, abandon or relinquish'],
  ['(?:go|goes|going|went) on', 'continue or resume'],
  ['(?:stands?|stood|standing) still', 'is paused'],
  ['troubles?|plights?', 'fault or error'],
  ['doubts?|doubted', 'suspected'],
  ['heals?|healed|healing', 'resync or recover'],
  ['power controls?', 'BMC'],
  ['(?:made|is|be|becomes?) a (?:full |whole )?copy(?! of)|last (?:whole )?copy', 'replica or in sync'],
  ['(?:is|are|was|were|stays?) (?:whole|level|fit)|(?:a|no) whole guest|unfit', 'consistent or eligible'],
];
const rules = retired.map(([words, instead]) => ({
  // Not as a part of an option, an identifier or a file's name.
  pattern: new RegExp(String.raw`(?<![\w./-])(?:${words})(?![\w/(-]|\.\w)`, 'gi'),
  instead,
}));

/** Comments are found by the layout that the formatters give them. */
function commentsOf(path: string, text: string): RegExpExecArray[] {
  if (/\.(ts|cc|h|c)$/.test(path))
    return [...text.matchAll(/^ *\/\*[^]*?\*\/|(?:^| )\/\/ .*(?:\n *\/\/.*)*/gm)];
  return text.startsWith('#!') ? [...text.matchAll(/^ *# .*(?:\n *#.*)*/gm)] : [];
}

function retiredWordsIn(path: string, text: string): string[] {
  return commentsOf(path, text).flatMap(({ 0: comment, index }) => {
    // Released and stored names stay, in backticks.
    const prose = comment.replaceAll(/\n *(?:\*|\/\/|#) */g, ' ').replaceAll(/`[^`]*`/g, '``');
    return rules.flatMap(({ pattern, instead }) =>
      (prose.match(pattern) ?? []).map(
        (word) => `${path}:${text.slice(0, index).split('\n').length}: "${word}": write ${instead}`,
      ),
    );
  });
}

function listedIn(path: string): string[] {
  return readFileSync(join(repositoryRoot, path), 'utf8').match(/^[^#\n].*/gm) ?? [];
}

void t.test('comments have no retired word', (t) => {
  const older = new Set(['tools/lint/lint-exempt', 'test/tidy/wording-exempt'].flatMap(listedIn));
  const found = sourceFiles(['src', 'native', 'test', 'cluster', 'bench', 'tools'])
    .map((path) => relative(repositoryRoot, path))
    .filter((path) => !older.has(path))
    .flatMap((path) => retiredWordsIn(path, readFileSync(join(repositoryRoot, path), 'utf8')));
  t.same(found, []);
  t.end();
});

void t.test('a planted word is found in each kind of comment', (t) => {
  const slashes = '/'.repeat(2);
  for (const [path, text] of [
    ['a.ts', '/** The peer says nothing. */'],
    ['a.ts', '/**\n * The session is given\n * up.\n */'],
    ['a.ts', `f(); ${slashes} Its guest is whole.`],
    ['a.cc', `  ${slashes} The log\n  ${slashes} is forced.`],
    ['script', '#!/bin/sh\n# Starts it anew.'],
  ] as const)
    t.equal(retiredWordsIn(path, text).length, 1, text);
  t.end();
});

void t.test('code, names and technical senses pass', (t) => {
  for (const text of [
    "say('it tells nothing');",
    '/** With --force, `heard` and `trouble` of engine-mail.ts stay in force. */',
    '/** The forced command reads the whole file into a copy, at debug level. */',
  ])
    t.same(retiredWordsIn('a.ts', text), [], text);
  t.end();
});
