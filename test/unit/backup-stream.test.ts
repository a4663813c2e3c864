/** The stream by which a backup reaches another machine. */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable, Writable } from 'node:stream';
import t from 'tap';

import { BackupSender, receiveBackup } from '../../src/adapters/archive/archive-stream.js';
import { rawWriter } from '../../src/adapters/archive/image-writer.js';
import { mebibyte } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { refusal } from '../support/refusal.js';

const directory = temporaryDirectory(t);
const contents = randomBytes(mebibyte + 4096);

async function streamOf(sizes: readonly number[]): Promise<Buffer> {
  const chunks: Buffer[] = [];
  const sender = new BackupSender(
    new Writable({
      write(chunk: Buffer, _encoding, done) {
        chunks.push(chunk);
        done();
      },
    }),
  );
  await sender.begin({ description: { name: 'shop' }, sizes: [...sizes] });
  await sender.put(0, contents);
  await sender.zero(0, { start: 512, length: 1024 });
  await sender.end();
  return Buffer.concat(chunks);
}

async function receive(stream: Buffer): Promise<{ description: unknown; files: Buffer[] }> {
  const pieces = Array.from({ length: Math.ceil(stream.length / 9999) }, (_, i) =>
    stream.subarray(i * 9999, (i + 1) * 9999),
  );
  const paths = ['a', 'b'].map((name) => join(directory, name));
  for (const path of paths) writeFileSync(path, '');
  let description: unknown;
  await receiveBackup(Readable.from(pieces), {
    begin: (head) => (description = head.description),
    open: (file, bytes) => rawWriter(paths[file]!, bytes),
    onProgress: () => undefined,
  });
  return { description, files: paths.map((path) => readFileSync(path)) };
}

t.test('later writes replace earlier ones, behind what a login shell prints', async (t) => {
  const stream = await streamOf([2 * mebibyte, 100]);
  const { description, files } = await receive(Buffer.concat([Buffer.from('Welcome\nno newline'), stream]));
  const expected = Buffer.concat([contents], 2 * mebibyte).fill(0, 512, 1536);
  t.same(description, { name: 'shop' });
  t.ok(files[0]!.equals(expected));
  t.ok(files[1]!.equals(Buffer.alloc(100)));
});

t.test('a stream that is cut, changed or out of bounds is refused', async (t) => {
  const stream = await streamOf([2 * mebibyte, 100]);
  for (const length of [0, 30, 5000, stream.length - 48, stream.length - 1])
    t.match(
      await refusal(receive(stream.subarray(0, length))),
      /^BACKUP_FAILED .*ended early/,
      `${length} bytes`,
    );
  stream[5000]! ^= 1;
  t.match(await refusal(receive(stream)), /^BACKUP_FAILED .*checksum/);
  t.match(await refusal(receive(await streamOf([mebibyte, 100]))), /^BACKUP_FAILED .*out of bounds/);
  t.match(await refusal(receive(Buffer.alloc(mebibyte, 'x'))), /^BACKUP_FAILED .*does not begin/);
});
