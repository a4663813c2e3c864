/** What `falcon --version` prints, on which stream, and the version of Node.js that Falcon needs. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { printVersion } from '../../src/cli/version.js';
import { formats, version } from '../../src/lib/formats.js';
import { nodeNeeded, requireNodeJs } from '../../src/lib/node-version.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

const protocol = `protocol versions ${formats.protocol.oldest} to ${formats.protocol.newest}`;

function printed(root: string): string[] {
  const lines: string[] = [];
  const add = (line: string): void => {
    lines.push(line);
  };
  printVersion(root, { out: add, say: add });
  return lines;
}

t.test('standard output is the version alone, as in 0.1.0', (t) => {
  const cli = join(repositoryRoot, 'dist/src/cli/main.js');
  const { status, stdout, stderr } = spawnSync(process.execPath, [cli, '--version'], { encoding: 'utf8' });
  t.equal(status, 0);
  t.equal(stdout, `${version}\n`);
  t.match(stderr, new RegExp(`^commit ([0-9a-f]+(-dirty)?|unknown), ${protocol}$`, 'm'));
  t.end();
});

t.test('the commit is the one that the build recorded', (t) => {
  const root = temporaryDirectory(t);
  t.same(printed(root), [version, `commit unknown, ${protocol}`], 'no file');
  mkdirSync(join(root, 'dist'));
  writeFileSync(join(root, 'dist/commit'), '\n');
  t.same(printed(root), [version, `commit unknown, ${protocol}`], 'an empty file');
  writeFileSync(join(root, 'dist/commit'), '0a1b2c3d-dirty\n');
  t.same(printed(root), [version, `commit 0a1b2c3d-dirty, ${protocol}`]);
  t.end();
});

t.test('a Node.js that is older than package.json asks for is refused', (t) => {
  const manifest: unknown = JSON.parse(readFileSync(join(repositoryRoot, 'package.json'), 'utf8'));
  t.has(manifest, { engines: { node: `>=${nodeNeeded}` } });
  t.throws(() => requireNodeJs(`${nodeNeeded - 1}.99.0`), { code: 'NODEJS_OUTDATED' });
  t.doesNotThrow(() => requireNodeJs(`${nodeNeeded}.0.0`));
  t.doesNotThrow(() => requireNodeJs('100.0.0'));
  t.end();
});
