/** The files of the page. They are read once into a table, so no path of a request ever reaches the file system. */
import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, dirname, extname, join } from 'node:path';

import { repositoryRoot } from '../lib/root.js';

export interface Asset {
  readonly type: string;
  readonly text: string;
}

const types: Readonly<Record<string, string>> = {
  '.css': 'text/css',
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.mjs': 'text/javascript',
  '.svg': 'image/svg+xml',
};

/** By the path of their URL. */
export function loadAssets(): ReadonlyMap<string, Asset> {
  const { resolve } = createRequire(import.meta.url);
  const files = [
    ...filesIn('src/ui/static'),
    ...filesIn('dist/src/ui/page'),
    resolve('@xterm/xterm/lib/xterm.mjs'),
    resolve('@xterm/xterm/css/xterm.css'),
  ];
  const assets = new Map<string, Asset>();
  for (const file of files) {
    const type = types[extname(file)];
    // Cockpit knows no type for .mjs.
    const path = basename(file) === 'index.html' ? '/' : `/${basename(file).replace(/\.mjs$/, '.js')}`;
    if (type !== undefined) assets.set(path, { type, text: readFileSync(file, 'utf8') });
  }
  const noVnc = join(dirname(resolve('@novnc/novnc')), '..');
  for (const name of readdirSync(noVnc, { recursive: true, encoding: 'utf8' }).filter((one) =>
    one.endsWith('.js'),
  ))
    assets.set(`/novnc/${name}`, { type: types['.js']!, text: readFileSync(join(noVnc, name), 'utf8') });
  return assets;
}

function filesIn(directory: string): string[] {
  const path = join(repositoryRoot, directory);
  return readdirSync(path).map((name) => join(path, name));
}
