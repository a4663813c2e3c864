/** The ELF files of the package have Debian's hardening. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { elfFilesIn, missingHardening } from '../support/elf.js';

t.setTimeout(3_000_000);

const compiledHere = /^(build\/native\/.*|qemu[\d.-]*\/qemu-system-x86_64)$/;
/** Kernels and firmware, which only guests execute. */
const forGuests = /^(guest|qemu[\d.-]*\/share)\//;

void t.test('the package is hardened', async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), ['--for-tests'], {
    encoding: 'utf8',
  });
  const root = temporaryDirectory(t);
  execFileSync('dpkg-deb', ['--extract', deb.trim(), root]);
  const own = join(root, 'usr/lib/falcon');
  const files = elfFilesIn(own).filter((name) => !forGuests.test(name));
  const compiled = files.filter((name) => compiledHere.test(name));
  t.same(compiled, ['build/native/falcon-confine', 'build/native/falcon.node', 'qemu/qemu-system-x86_64']);
  for (const name of compiled) t.same(missingHardening(join(own, name)), [], name);
  // Others chose the flags of the rest, and a small library may have no call to fortify.
  const essential = ['non-executable stack', 'position independence', 'RELRO'];
  for (const name of files.filter((one) => !compiled.includes(one))) {
    const missing = missingHardening(join(own, name));
    t.same(
      missing.filter((one) => essential.includes(one)),
      [],
      name,
    );
  }
});
