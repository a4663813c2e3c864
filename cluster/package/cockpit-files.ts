/**
 * The page as a package of Cockpit. It is bundled because Cockpit 287 now and then leaves a request on a kept-alive
 * connection unanswered for 30 s, which a page of many modules often meets.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { buildSync } from 'esbuild';

import { repositoryRoot } from '../../src/lib/root.js';
import { loadAssets } from '../../src/ui/assets.js';
import { pagePolicy } from '../../src/ui/guards.js';

const manifest = {
  version: 0,
  requires: { cockpit: '264' },
  menu: {
    index: {
      label: 'Falcon',
      // After Cockpit's own page of virtual machines.
      order: 61,
      keywords: [{ matches: ['vm', 'fault tolerance', 'failover', 'replica'] }],
    },
  },
  // Cockpit adds the `connect-src` of its own WebSocket.
  'content-security-policy': [...pagePolicy, "frame-ancestors 'self'"].join('; '),
};

const noVnc = 'node_modules/@novnc/novnc';
const stylesheetLink = /<link rel="stylesheet" href="([^"]+)" \/>\s*/g;
/** A block, or a run of lines. */
const comment = /^\/\*[\s\S]*?\*\/|(?:^\/\/.*\n)+/gm;

/** The text of each file, by its path in the package's directory. */
export function cockpitFiles(): ReadonlyMap<string, string> {
  const assets = loadAssets();
  const served = (path: string): string => {
    const asset = assets.get(path);
    if (asset === undefined) throw new Error(`the page has no ${path}`);
    return asset.text;
  };
  const html = served('/');
  const styles = [...html.matchAll(stylesheetLink)].map(([, name]) => served(`/${name}`));
  const head = ['<link rel="stylesheet" href="style.css" />', '<script src="../base1/cockpit.js"></script>'];
  return new Map([
    ['manifest.json', `${JSON.stringify(manifest, null, 2)}\n`],
    ['index.html', html.replace(stylesheetLink, '').replace('<script', [...head, '<script'].join('\n    '))],
    ['icon.svg', served('/icon.svg')],
    ['style.css', styles.join('\n')],
    ['main.js', bundle('dist/src/ui/page/main.js').text],
    // The page imports these two when it needs them. The first is published as one file.
    ['xterm.js', served('/xterm.js')],
    ['novnc/core/rfb.js', noVncBundle()],
  ]);
}

/** esbuild drops ordinary comments, so the notices of the sources are put in front. */
function noVncBundle(): string {
  const { text, sources } = bundle(`${noVnc}/core/rfb.js`);
  const notices = sources
    .flatMap((source) => read(source).match(comment) ?? [])
    .filter((one) => /copyright|\(c\)|licen[sc]e/i.test(one));
  return [
    `/* noVNC, bundled. Its source and its licences are in /usr/lib/falcon/${noVnc}. */`,
    `/* vendor/pako:\n\n${read(`${noVnc}/vendor/pako/LICENSE`)}*/`,
    ...new Set(notices),
    text,
  ].join('\n');
}

/** One ES module with all that `entry` imports statically. Paths are relative to the repository. */
function bundle(entry: string): { text: string; sources: string[] } {
  const { outputFiles, metafile } = buildSync({
    absWorkingDir: repositoryRoot,
    entryPoints: [entry],
    bundle: true,
    format: 'esm',
    // The output names its sources, and a linked node_modules would put a path of this machine there.
    preserveSymlinks: true,
    metafile: true,
    write: false,
  });
  return { text: outputFiles[0]!.text, sources: Object.keys(metafile.inputs).sort() };
}

function read(path: string): string {
  return readFileSync(join(repositoryRoot, path), 'utf8');
}
