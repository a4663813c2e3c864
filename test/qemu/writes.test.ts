// Buffered writes, which one worker thread carries out in groups and in pieces, and their write intents.
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { intendedSince, resetIntents } from '../../src/adapters/disks/write-intents.js';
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

void t.test('a write is recorded in the write intents before it begins', async (t) => {
  const directory = temporaryDirectory(t);
  const [path, intents] = [join(directory, 'disk'), join(directory, 'intents')];
  const [sizeMiB, termMs] = [1024, 60_000];
  writeFileSync(path, '');
  truncateSync(path, sizeMiB * kiB * kiB);
  resetIntents(intents);
  const fd = openSync(intents, 'r+');
  const tiny = new Tiny(t, {
    more: ['-blockdev', `raw,node-name=disk,discard=unmap,file.driver=file,file.filename=${path}`],
    fds: [fd],
  });
  closeSync(fd);
  await tiny.qmp.execute('falcon-write-intents', { node: 'disk', fd: Tiny.firstFd, 'term-ms': termMs });
  const run = (command: string): Promise<unknown> =>
    tiny.qmp.execute('human-monitor-command', { 'command-line': `qemu-io disk "${command}"` });
  const intended = (sinceMs = 0): number[] | undefined =>
    intendedSince([intents], [sizeMiB], sinceMs)?.map(([first]) => first);
  const startedMs = Number(process.hrtime.bigint()) / 1e6;
  for (const command of ['write 9M 4k', 'write -z 100M 4k', 'discard 203M 2M', 'read 300M 4k'])
    await run(command);
  const regions = [8, 100, 200, 204].flatMap((first) => [first, first + 1, first + 2, first + 3]);
  t.same(intended(startedMs + termMs - 1), regions);
  const recorded = readFileSync(intents);
  await run('write 10M 4k');
  t.ok(readFileSync(intents).equals(recorded), 'a region is not recorded twice');
  for (let mib = 400; mib < 1000; mib += 4) await run(`write ${mib}M 4k`);
  const all = new Set(intended());
  t.ok(Array.from({ length: 600 }, (_, at) => all.has(400 + at)).every(Boolean), 'nor is any left out');
  truncateSync(intents);
  await run('write -P 7 1023M 4k');
  t.notMatch(await run('read -P 7 1023M 4k'), /failed/, 'a void file stops no write');
});
