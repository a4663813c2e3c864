// Buffered writes, which one worker thread carries out in groups and in pieces.
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { temporaryDirectory } from '../support/directory.js';
import { Tiny } from './tiny.js';

const kiB = 1024;

void t.test('every write arrives whole, whatever its size and however many wait', async (t) => {
  const directory = temporaryDirectory(t);
  const [path, source] = [join(directory, 'disk'), join(directory, 'source')];
  const expected = Buffer.alloc(48 * kiB * kiB);
  writeFileSync(path, expected);
  const tiny = new Tiny(t, { more: ['-drive', `if=none,format=raw,id=disk,file=${path}`] });
  const run = (command: string): Promise<unknown> =>
    tiny.qmp.execute('human-monitor-command', { 'command-line': `qemu-io disk "${command}"` });
  // The lengths of a request's buffers.
  const requests = [[4 * kiB], [512], [200 * kiB, 512, 700 * kiB, 4 * kiB], [64 * kiB], [256 * kiB, 512]];
  // The others queue up behind it.
  const long = [32 * kiB * kiB];
  const random = randomBytes(600 * kiB);
  writeFileSync(source, random);
  await run(`write -q -s ${source} 0 ${random.length}`);
  let offset = random.copy(expected);
  const sent: Promise<unknown>[] = [];
  for (let pattern = 1; pattern <= 50; pattern++) {
    const lengths = pattern === 1 ? long : requests[pattern % requests.length]!;
    const bytes = lengths.reduce((sum, length) => sum + length);
    sent.push(run(`aio_write -q -P ${pattern} ${offset} ${lengths.join(' ')}`));
    expected.fill(pattern, offset, offset + bytes);
    offset += bytes + 512;
  }
  await Promise.all(sent);
  await run('aio_flush');
  t.ok(readFileSync(path).equals(expected));
});
