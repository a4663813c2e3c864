/** Habits of the project that a machine can check. */
import { readFileSync } from 'node:fs';
import { relative } from 'node:path';
import t from 'tap';
import ts from 'typescript';

import { repositoryRoot } from '../../src/lib/root.js';
import { pathMatches, sourceFiles } from '../support/sources.js';

const functionMaxLines = 100;

/** Put together here, so that this file does not find itself. */
const word = (...parts: string[]): RegExp => new RegExp(`\\b${parts.join('')}\\b`);
const banned: readonly (readonly [pattern: RegExp, why: string])[] = [
  [word('TO', 'DO'), 'work that is left is not left in the source'],
  [word('FIX', 'ME'), 'work that is left is not left in the source'],
  [word('X', 'XX'), 'work that is left is not left in the source'],
  [word('can never ', 'fail'), 'say what happens when it does'],
  [word('should never ', 'happen'), 'assert it'],
  [/\/work\/(main|shared)|\/tmp\/plan/, 'a path of one machine'],
];
const bannedTypeScript: readonly (readonly [pattern: RegExp, why: string])[] = [
  [/^export default/m, 'exports have names'],
  [/^(export )?(const )?enum /m, 'a tagged union or an `as const` table'],
  [word('@ts-', '(ignore|nocheck)'), 'fix the type'],
  [word('as ', 'any'), 'fix the type'],
  [/\bt\.(test|ok|equal)[^\n]*\bskip: true/, 'a skipped test says why'],
];
const bannedNative: readonly (readonly [pattern: RegExp, why: string])[] = [
  [/\bvolatile\b(?!\s*\()/, 'use std::atomic'],
  [/\b(try\s*\{|catch\s*\()/, 'there are no exceptions'],
  [/\bthrow\s+\w/, 'there are no exceptions'],
  [/\busing namespace std\b/, 'name what is used'],
];

function expectNone(
  t: { fail(message: string): unknown },
  path: string,
  text: string,
  rules: typeof banned,
): void {
  for (const [pattern, why] of rules) {
    const hit = pattern.exec(text);
    if (hit !== null) {
      const line = text.slice(0, hit.index).split('\n').length;
      t.fail(`${relative(repositoryRoot, path)}:${line}: ${JSON.stringify(hit[0])}: ${why}`);
    }
  }
}

const files = sourceFiles(['src', 'native', 'test', 'cluster', 'bench', 'tools']);

/** The text of each function. In C and C++ it is found by the layout that the formatters give it. */
function functionsOf(path: string, text: string): string[] {
  const native =
    /^( *)(?!namespace|class|struct|enum|extern)\w[^;{}]*\)[^;{}()]*\{\n(?:(?:\1 .*|#.*|)\n)*?\1\}/gm;
  if (!path.endsWith('.ts')) return text.match(native) ?? [];
  const found: string[] = [];
  const visit = (node: ts.Node): void => {
    if (ts.isFunctionLike(node)) found.push(node.getText());
    ts.forEachChild(node, visit);
  };
  visit(ts.createSourceFile(path, text, ts.ScriptTarget.Latest, true));
  return found;
}

void t.test('a function is one idea', (t) => {
  const tooLong = (path: string, text: string): string[] =>
    functionsOf(path, text)
      .map((one) => one.split('\n'))
      .filter((lines) => lines.length > functionMaxLines)
      .map((lines) => `${relative(repositoryRoot, path)}: ${lines.length} lines in ${lines[0]}`);
  const sources = sourceFiles([
    'src',
    'native',
    'cluster',
    'bench',
    'tools',
    'test/chaos',
    'test/faults',
  ]).filter((path) => /\.(ts|cc|h|c)$/.test(path));
  t.same(
    sources.flatMap((path) => tooLong(path, readFileSync(path, 'utf8'))),
    [],
  );
  const body = `{\n${'  f();\n'.repeat(functionMaxLines)}}`;
  t.equal(tooLong('a.ts', `const f = () => ${body}`).length, 1);
  t.equal(tooLong('a.cc', `void F() ${body}`).length, 1);
  t.equal(tooLong('a.c', `static void f(void)\n${body}`).length, 1);
  t.end();
});

void t.test('words that are not wanted', (t) => {
  for (const path of files) {
    const text = readFileSync(path, 'utf8');
    if (text.includes('\0')) continue;
    // A patch quotes code that is not ours.
    if (path.endsWith('.patch') || path.endsWith('tidy/style.test.ts')) continue;
    expectNone(t, path, text, banned);
    if (path.endsWith('.ts')) expectNone(t, path, text, bannedTypeScript);
    if (pathMatches(path, /native\/.*\.(cc|h)$/) && !pathMatches(path, /native\/qemu\/|bench\/native\//))
      expectNone(t, path, withoutComments(text), bannedNative);
  }
  t.end();
});

function withoutComments(text: string): string {
  return text
    .replaceAll(/\/\*[\s\S]*?\*\//g, (comment) => comment.replaceAll(/[^\n]/g, ' '))
    .replaceAll(/\/\/.*$/gm, '');
}

void t.test('every TypeScript file of the program says what it is for', (t) => {
  for (const path of files.filter((file) => pathMatches(file, /^src\/(?!cli\/commands\/).*\.ts$/))) {
    const text = readFileSync(path, 'utf8').replace(/^#!.*\n/, '');
    if (!/^(?:import [^;]*;\s*)*\/(\*\*|\/)/.test(text))
      t.fail(`${relative(repositoryRoot, path)} does not open with its purpose`);
  }
  t.end();
});

void t.test('every native header says what it is for', (t) => {
  for (const path of files.filter((file) => pathMatches(file, /\bnative\/(?!qemu\/).*\.h$/))) {
    if (!/^\/[/*]/.test(readFileSync(path, 'utf8')))
      t.fail(`${relative(repositoryRoot, path)} does not open with its purpose`);
  }
  t.end();
});

void t.test('scripts stop at the first error', (t) => {
  for (const path of files) {
    const text = readFileSync(path, 'utf8');
    if (!/^#!.*\bbash\b/.test(text)) continue;
    if (!/^set -[eu]*uo pipefail$/m.test(text))
      t.fail(`${relative(repositoryRoot, path)}: no "set -euo pipefail"`);
  }
  t.end();
});
