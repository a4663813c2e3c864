/** Folders that other users could change or exchange are found. */
import { chmodSync, chownSync, existsSync, mkdirSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { makePrivate, whyNotPrivate } from '../../src/lib/private.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

const somebody = 65534;
const skip = process.geteuid?.() === 0 ? {} : { skip: 'only root can give folders to other users' };

t.test('what nobody else can write is private', (t) => {
  const own = join(temporaryDirectory(t), 'own');
  makePrivate(own);
  makePrivate(own);
  t.equal(statSync(own).mode & 0o777, 0o700);
  t.equal(whyNotPrivate(own), null);
  chmodSync(own, 0o755);
  t.equal(whyNotPrivate(own), null, 'others may read it');
  t.end();
});

t.test('what others can write, or is a link, is not', (t) => {
  const directory = temporaryDirectory(t);
  const [open, inside, link] = [join(directory, 'open'), join(directory, 'open/in'), join(directory, 'link')];
  mkdirSync(inside, { recursive: true });
  chmodSync(open, 0o777);
  t.match(whyNotPrivate(open), `other users may write ${open}`);
  t.match(whyNotPrivate(inside), `other users may write ${open}, which ${inside} is in`);
  chmodSync(open, 0o1777);
  t.equal(whyNotPrivate(inside), null, 'as in /tmp, where nobody removes what is not his');
  symlinkSync(inside, link);
  t.match(whyNotPrivate(link), `${link} is a symbolic link`);
  t.equal(
    codeOf(() => makePrivate(link)),
    'NOT_PRIVATE',
  );
  t.equal(
    codeOf(() => makePrivate(join(directory, 'missing/in'))),
    'NOT_PRIVATE',
  );
  t.notOk(existsSync(join(directory, 'missing')));
  t.end();
});

t.test("somebody else's is not, unless he became root", skip, (t) => {
  const directory = temporaryDirectory(t);
  const theirs = join(directory, 'theirs');
  mkdirSync(join(theirs, 'in'), { recursive: true });
  chownSync(theirs, somebody, somebody);
  t.match(whyNotPrivate(theirs), `${theirs} belongs to user ${somebody}`);
  t.match(
    whyNotPrivate(join(theirs, 'in')),
    `${theirs} belongs to user ${somebody}, which ${join(theirs, 'in')} is in`,
  );
  const before = process.env['SUDO_UID'];
  t.teardown(() => {
    if (before === undefined) delete process.env['SUDO_UID'];
    else process.env['SUDO_UID'] = before;
  });
  process.env['SUDO_UID'] = String(somebody);
  t.equal(whyNotPrivate(theirs), null);
  t.end();
});
