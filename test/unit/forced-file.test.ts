/** Files that several daemons of one machine replace at the same time, or that are replaced on a full file system. */
import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';

import t from 'tap';

import { replaceFile, replaceSector, replaceSectorAsync } from '../../src/lib/forced-file.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { fillUp, ownMemoryFileSystem } from '../support/memory-file-system.js';

const mounts = { skip: process.getuid?.() !== 0 && 'needs root to mount a tmpfs' };

void t.test('whoever replaces a file is in nobody’s way', async (t) => {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'falcon.json');
  const module = join(repositoryRoot, 'dist/src/lib/forced-file.js');
  const writer = (text: string): Promise<unknown> => {
    const code = `import { replaceFile } from '${module}'; for (let i = 0; i < 300; i++) replaceFile('${path}', '${text}');`;
    return promisify(execFile)(process.execPath, ['--input-type=module', '--eval', code]);
  };
  const texts = ['one', 'two', 'three'].map((word) => word.repeat(100));
  await Promise.all(texts.map(writer));
  t.ok(texts.includes(readFileSync(path, 'utf8')), 'it is what one of them has written');
  t.same(readdirSync(directory), ['falcon.json']);
});

void t.test('a line is padded to one sector, and a longer one is kept whole', async (t) => {
  const path = join(temporaryDirectory(t), 'note');
  for (const [line, bytes] of [
    ['grün', 512],
    ['x'.repeat(511), 512],
    ['x'.repeat(600), 601],
  ] as const) {
    replaceSector(path, line);
    t.equal(readFileSync(path).length, bytes);
    t.equal(readFileSync(path, 'utf8').trimEnd(), line);
  }
});

void t.test(
  'on a full file system a sector is replaced, and anything else stays as it was',
  mounts,
  async (t) => {
    const directory = join(temporaryDirectory(t), 'small');
    ownMemoryFileSystem(t, directory, '64k');
    const at = (name: string): string => join(directory, name);
    const text = (name: string): string => readFileSync(at(name), 'utf8').trimEnd();
    const full = { code: 'ENOSPC' };
    const long = 'x'.repeat(512);
    replaceSector(at('note'), 'the first and longest line');
    replaceSector(at('long'), long);
    fillUp(at('filler'));
    t.throws(() => replaceFile(at('note'), 'second'), full);

    await replaceSectorAsync(at('note'), 'in the background');
    t.equal(text('note'), 'in the background');
    await t.rejects(replaceSectorAsync(at('note'), long), full);
    replaceSector(at('note'), 'second');
    t.equal(text('note'), 'second');
    t.throws(() => replaceSector(at('note'), long), full, 'two sectors could be torn');
    t.throws(() => replaceSector(at('long'), 'short'), full, 'the end of the old line would remain');
    t.throws(() => replaceSector(at('new'), 'first'), full);
    t.same([text('note'), text('long')], ['second', long]);
    t.same(readdirSync(directory).sort(), ['filler', 'long', 'note'], 'no unfinished file stays');

    rmSync(at('filler'));
    replaceSector(at('note'), long);
    t.equal(text('note'), long);
  },
);
