import { posix } from 'node:path';

import t from 'tap';

import { cockpitFiles } from '../../cluster/package/cockpit-files.js';
import { loadAssets } from '../../src/ui/assets.js';

const files = cockpitFiles();
const textOf = (name: string): string => files.get(name) ?? '';

/** The files that a script imports, statically or by the name of a constant. */
function importsOf(name: string, text: string): string[] {
  const fixed = text.matchAll(/^(?:import\s*|(?:import|export)\b[^;'"]*\bfrom\s*)['"]([^'"]+)['"]/gm);
  const lazy = [...text.matchAll(/\bimport\(([^)]*)\)/g)].map(
    ([, url = '']) => new RegExp(`\\b${url} = ['"]([^'"]+)['"]`).exec(text)?.[1] ?? url,
  );
  return [...[...fixed].map(([, url = '']) => url), ...lazy].map((url) =>
    posix.join(posix.dirname(name), url),
  );
}

void t.test('the package for Cockpit is a few files', (t) => {
  t.same([...files.keys()].sort(), [
    'icon.svg',
    'index.html',
    'main.js',
    'manifest.json',
    'novnc/core/rfb.js',
    'style.css',
    'xterm.js',
  ]);
  t.end();
});

void t.test('nothing in it refers to a file that it lacks', (t) => {
  const linked = [...textOf('index.html').matchAll(/\b(?:src|href)="([^"#]+)"/g)].map(([, url]) => url);
  t.same([...new Set(linked)], ['icon.svg', 'style.css', '../base1/cockpit.js', 'main.js']);
  const scripts = [...files].filter(([name]) => name.endsWith('.js'));
  t.same(scripts.flatMap(([name, text]) => importsOf(name, text)).sort(), ['novnc/core/rfb.js', 'xterm.js']);
  t.notMatch(textOf('style.css'), /@import|url\(/);
  t.ok(
    importsOf('main.js', loadAssets().get('/main.js')!.text).includes('dom.js'),
    'static imports are seen',
  );
  t.end();
});

void t.test('it has all styles, and the notices of other authors', (t) => {
  for (const [path, { type, text }] of loadAssets())
    if (type === 'text/css') t.ok(textOf('style.css').includes(text), path);
  t.ok(textOf('xterm.js').includes('The xterm.js authors'));
  for (const notice of ['The noVNC authors', 'MPL 2.0', 'Jef Poskanzer', 'Vitaly Puzrin'])
    t.ok(textOf('novnc/core/rfb.js').includes(notice), notice);
  t.end();
});
