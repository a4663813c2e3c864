/** What a build prints, and what it leaves on the machine. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

function runSteps(cwd: string, script: string) {
  const library = join(repositoryRoot, 'cluster/build/steps');
  return spawnSync('bash', ['-c', `set -euo pipefail; . "$0"; ${script}; await_steps`, library], {
    cwd,
    encoding: 'utf8',
    env: { ...process.env, TMPDIR: cwd },
  });
}

void t.test('a step that succeeds prints one line, and leaves nothing', async (t) => {
  const place = temporaryDirectory(t);
  t.match(runSteps(place, 'start_step "a step" seq 100'), {
    status: 0,
    stdout: /^$/,
    stderr: /^ok +a step +\d+ s\n$/,
  });
  t.same(readdirSync(place), []);
});

void t.test('a step fails at its first error, keeps its log, and ends the other steps', async (t) => {
  const script = 'bad() { echo cause; false; true; }; start_step long sleep infinity; start_step bad bad';
  const { status, stderr } = runSteps(temporaryDirectory(t), script);
  t.equal(status, 1);
  t.match(stderr, /^not ok bad .*\ncause\n/);
  t.equal(readFileSync(/its log is (.*)/.exec(stderr)![1]!, 'utf8'), 'cause\n');
});

void t.test("a package's service is registered, but not enabled", async (t) => {
  const linksAfter = (PATH: string): string[] => {
    const root = temporaryDirectory(t);
    for (const path of ['lib/systemd/system', 'etc/init.d']) mkdirSync(join(root, path), { recursive: true });
    writeFileSync(join(root, 'lib/systemd/system/a.service'), '[Install]\nWantedBy=multi-user.target\n');
    const env = { PATH, DPKG_ROOT: root, DPKG_MAINTSCRIPT_PACKAGE: 'a' };
    const postinst =
      'if deb-systemd-helper --quiet was-enabled a.service; then deb-systemd-helper enable a.service; fi';
    t.equal(spawnSync('sh', ['-ec', postinst], { env }).status, 0);
    t.equal(
      spawnSync('sh', ['-ec', postinst], { env: { ...env, PATH: '/usr/bin' } }).status,
      0,
      'an upgrade',
    );
    return readdirSync(join(root, 'etc'), { recursive: true, encoding: 'utf8' }).filter((path) =>
      path.endsWith('.service'),
    );
  };
  t.same(linksAfter('/usr/bin'), ['systemd/system/multi-user.target.wants/a.service']);
  t.same(linksAfter(`${join(repositoryRoot, 'cluster/build/no-services')}:/usr/bin`), []);
});
