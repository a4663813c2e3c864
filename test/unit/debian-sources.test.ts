/** QEMU's source comes from the machine's Debian mirror, however apt's configuration names it. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

/** Nothing is downloaded. */
function sourcesOf(t: Test, name: string, lines: readonly string[], wanted = 'bookworm') {
  const place = temporaryDirectory(t);
  const [parts, APT_CONFIG] = [join(place, 'parts'), join(place, 'apt.conf')];
  mkdirSync(parts);
  writeFileSync(join(parts, name), `${lines.join('\n')}\n`);
  writeFileSync(APT_CONFIG, `Dir::State::Lists "${place}"; Dir::Cache "${place}";\n`);
  const script = join(repositoryRoot, 'cluster/qemu/debian-sources.py');
  const env = { ...process.env, APT_CONFIG };
  const out = execFileSync('python3', [script, '/dev/null', parts, 'bookworm', wanted], {
    encoding: 'utf8',
    env,
  });
  return out.match(/(?<=^deb-src ).*/gm);
}

void t.test("the mirror lists of Debian's cloud images", async (t) => {
  const stanza = (list: string, suites: string, option: string) => [
    ...['# A comment', '', 'Types: deb deb-src', `URIs: mirror+file:///${list}`],
    ...[`Suites: ${suites}`, 'Components: main contrib', option, ''],
  ];
  const lines = [
    ...stanza('off', 'bookworm', 'Enabled: no'),
    ...stanza('debian', 'bookworm bookworm-backports', 'Signed-By: /a.gpg /b.gpg'),
    ...stanza('security', 'bookworm-security', 'Trusted: yes'),
  ];
  t.same(sourcesOf(t, 'debian.sources', lines), [
    '[signed-by=/a.gpg,/b.gpg] mirror+file:/debian/ bookworm main',
    '[trusted=yes] mirror+file:/security/ bookworm-security main',
  ]);
});

void t.test("a hoster's path, beside a DVD and another vendor, for another release", async (t) => {
  const lines = [
    'deb cdrom:[Debian GNU/Linux 12]/ bookworm main',
    'deb http://vendor.invalid/apt stable main',
    'deb [arch=amd64 signed-by=/a.gpg] http://hoster.invalid/debian/packages bookworm main',
  ];
  t.same(sourcesOf(t, 'a.list', lines, 'trixie'), [
    '[signed-by=/a.gpg] http://hoster.invalid/debian/packages/ trixie main',
  ]);
});

void t.test('a suite that is not named by its codename', async (t) => {
  t.same(sourcesOf(t, 'a.list', ['deb http://mirror.invalid/debian oldstable main']), [
    'http://mirror.invalid/debian/ bookworm main',
  ]);
});
