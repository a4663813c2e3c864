/** A write-intent file that cannot be opened does not keep the guest from starting. */
import { closeSync, lstatSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { openIntents } from '../../src/adapters/qemu/intent-files.js';
import { temporaryDirectory } from '../support/directory.js';

void t.test('an unusable file is removed, and QEMU gets none', (t) => {
  const directory = temporaryDirectory(t);
  const [good, bad] = [join(directory, 'good'), join(directory, 'bad')];
  writeFileSync(good, '');
  symlinkSync(bad, bad);
  t.same(openIntents({ paths: [good, bad], termMs: 1000 }), []);
  t.equal(lstatSync(bad, { throwIfNoEntry: false }), undefined);
  const fds = openIntents({ paths: [good], termMs: 1000 });
  t.equal(fds.length, 1);
  for (const fd of fds) closeSync(fd);
  t.end();
});
