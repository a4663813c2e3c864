/** cluster/setup on a host with another vendor's hypervisor. dpkg reads the test's own status, and apt is a stand-in. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';

const status = `Package: vendor-qemu
Status: install ok installed
Architecture: amd64
Version: 9
Maintainer: none
Description: a hypervisor
Provides: qemu-system-x86, qemu-utils (= 9)
`;

/** `plan`: what apt would do. */
function setUp(t: Test, plan: string, ...options: string[]) {
  const place = temporaryDirectory(t);
  const script = (name: string, body: string): void =>
    writeFileSync(join(place, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  mkdirSync(join(place, 'updates'));
  writeFileSync(join(place, 'status'), status);
  writeFileSync(join(place, 'list'), 'qemu-utils\nqemu-system-common\n');
  script(
    'apt-get',
    `case "$*" in *--simulate*) echo '${plan}' ;; *' install '*) touch ${place}/installed ;; esac`,
  );
  script('sudo', '[ "$1" != -n ] || shift; exec "$@"');
  const env = {
    ...process.env,
    DPKG_ADMINDIR: place,
    TMPDIR: place,
    PATH: `${place}:${process.env['PATH']}`,
  };
  const ran = spawnSync(join(repositoryRoot, 'cluster/setup'), [...options, join(place, 'list')], {
    env,
    encoding: 'utf8',
  });
  return { ...ran, installed: existsSync(join(place, 'installed')) };
}

void t.test('a package that another provides is not missing', async (t) => {
  t.equal(setUp(t, '', '--missing').stdout, 'qemu-system-common\n');
});

void t.test('nothing is installed if apt would remove a package for it', async (t) => {
  t.match(setUp(t, 'Remv vendor-qemu [9]'), {
    status: 1,
    stderr: /would remove vendor-qemu/,
    installed: false,
  });
  t.match(setUp(t, 'Remv busybox [1]'), { status: 0, installed: true });
});
