/** A passive backup restarts its TPM with each test load, for as long as the VM runs. */
import { readdirSync } from 'node:fs';
import type { Duplex } from 'node:stream';

import t from 'tap';

import { whyUnconfined } from '../../../src/adapters/qemu/confinement.js';
import { hasSwtpm, spawnSwtpm, swtpmControlFd } from '../../../src/adapters/qemu/swtpm.js';
import { ByteReader } from '../../../src/lib/byte-reader.js';

/** Of swtpm's control channel. */
const [init, stop] = [Buffer.from('0000000200000000', 'hex'), Buffer.from('0000000e', 'hex')];

void t.test('swtpm leaks no descriptor', { skip: !hasSwtpm() && 'needs swtpm' }, async (t) => {
  const swtpm = spawnSwtpm(null, { fd: process.stderr.fd, prefix: 'swtpm: ' }, whyUnconfined(null) === null);
  t.teardown(() => void swtpm.kill('SIGKILL'));
  const control = swtpm.stdio[swtpmControlFd] as Duplex;
  const replies = new ByteReader(control);
  const counts = new Set<number>();
  for (let restarts = 0; restarts < 20; restarts++) {
    control.write(init);
    t.same(await replies.read(4), Buffer.alloc(4));
    counts.add(readdirSync(`/proc/${swtpm.pid}/fd`).length);
    control.write(stop);
    await replies.read(4);
  }
  t.equal(counts.size, 1);
});
