/** Every relative link of the Markdown pages, and every page that the source names, exists. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { sourceFiles } from '../support/sources.js';

const read = (path: string): string => readFileSync(path, 'utf8');
const isPage = (path: string): boolean => path.endsWith('.md');
const withoutCodeBlocks = (page: string): string => page.replaceAll(/^ *```.*?^ *```$/gms, '');

/** As GitHub derives them from headings; a repeated one gets a number. */
function anchorsOf(page: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading = ''] of withoutCodeBlocks(page).matchAll(/^#+ +(.*)$/gm)) {
    const slug = heading
      .toLowerCase()
      .replaceAll(/\]\([^)]*\)|[^\p{L}\p{N}_ -]/gu, '')
      .replaceAll(' ', '-');
    let anchor = slug;
    for (let repeat = 1; anchors.has(anchor); repeat++) anchor = `${slug}-${repeat}`;
    anchors.add(anchor);
  }
  return anchors;
}

function relativeLinksOf(page: string): string[] {
  const prose = withoutCodeBlocks(page).replaceAll(/`[^`\n]*`/g, '');
  return [...prose.matchAll(/\]\(([^)\s]+)[^)]*\)/g)]
    .map(([, target = '']) => target)
    .filter((target) => !/^[a-z]+:/.test(target));
}

/** Paths from the root of the repository, as comments and messages give them. */
function pagesNamedIn(text: string): string[] {
  return text.match(/(?<![\w/.-])docs\/[\w/-]+\.md(#[\w-]+)?/g) ?? [];
}

/** Whether `target`, a path or an anchor or both, exists as seen from the file `from`. */
function resolves(from: string, target: string): boolean {
  const [path = '', anchor] = target.split('#');
  const file = path === '' ? from : resolve(dirname(from), path);
  if (!existsSync(file)) return false;
  return anchor === undefined || !isPage(file) || anchorsOf(read(file)).has(anchor);
}

const readme = join(repositoryRoot, 'README.md');
const files = [
  ...readdirSync(repositoryRoot)
    .filter((name) => isPage(name) || name === 'Makefile')
    .map((name) => join(repositoryRoot, name)),
  ...sourceFiles(['docs', 'src', 'native', 'test', 'cluster', 'bench', 'tools']),
];

function broken(paths: readonly string[], find: (path: string) => string[]): string[] {
  return paths.flatMap((path) => find(path).map((target) => `${relative(repositoryRoot, path)}: ${target}`));
}

void t.test('the check finds a missing page and a missing anchor', (t) => {
  const page = '[a](LICENSE) [b](gone.md) [`c`](#gone) [d](#falcon) [e](https://example.org) `[f](code.md)`';
  t.same(
    relativeLinksOf(page).filter((target) => !resolves(readme, target)),
    ['gone.md', '#gone'],
  );
  t.same([...anchorsOf('# Limits of `a.b`\n```\n# comment\n```\n## X\n## X')], ['limits-of-ab', 'x', 'x-1']);
  t.same(pagesNamedIn('see docs/tutorial.md#prepare.'), ['docs/tutorial.md#prepare']);
  t.end();
});

void t.test('relative links and their anchors resolve', (t) => {
  const missing = (path: string): string[] =>
    relativeLinksOf(read(path)).filter((target) => !resolves(path, target));
  t.same(broken(files.filter(isPage), missing), []);
  t.end();
});

void t.test('pages that the source names exist', (t) => {
  const missing = (path: string): string[] =>
    pagesNamedIn(read(path)).filter((target) => !resolves(readme, target));
  // The QEMU patches name QEMU's own documentation.
  const own = files.filter((path) => !path.endsWith('.patch'));
  t.same(broken(own, missing), []);
  t.end();
});
