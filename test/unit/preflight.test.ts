/** A machine that will not do is told so, with a remedy, before anything is installed or compiled. */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { run } from '../support/network.js';

const options = { skip: process.getuid?.() !== 0 && 'needs root for a mount namespace' };

/** Runs `command` on a Debian 12 whose mirror is a directory, after the shell line `change`. There is no network. */
function onMachine(t: Test, change: string, command: string) {
  const place = temporaryDirectory(t);
  for (const path of ['bin', 'lists', 'apt/apt.conf.d', 'apt/sources.list.d', 'mirror/dists/bookworm'])
    mkdirSync(join(place, path), { recursive: true });
  writeFileSync(join(place, 'mirror/dists/bookworm/Release'), 'SHA256:\n 0 0 main/source/Sources\n');
  writeFileSync(join(place, 'apt/sources.list'), `deb copy:${place}/mirror bookworm main\n`);
  writeFileSync(join(place, 'os-release'), 'ID=debian\nVERSION_CODENAME=bookworm\n');
  writeFileSync(join(place, 'meminfo'), 'MemAvailable: 8000000 kB\n');
  const script = `cd "$1"; chmod 755 .
    mount --bind apt /etc/apt; mount --bind lists /var/lib/apt/lists; mount -t tmpfs none /var/cache/apt
    mount --bind os-release /etc/os-release; mount --bind meminfo /proc/meminfo; mount -t tmpfs -o size=4G none /dev/shm
    mkdir volume; mount -t tmpfs -o size=4G none volume
    export FALCON_CACHE=$1/volume/cache PATH=$1/bin:$PATH MAKEFLAGS=
    ${change}
    cd "$2"; status=0; ${command} || status=$?
    [ ! -e "$FALCON_CACHE" ] || touch "$1/began"
    exit $status`;
  const ran = run('unshare', '--mount', '--net', 'sh', '-ec', script, 'sh', place, repositoryRoot);
  return { ...ran, began: existsSync(join(place, 'began')) };
}

void t.test('a suitable machine passes in silence', options, async (t) => {
  t.hasStrict(onMachine(t, ':', 'cluster/build/preflight images source demo'), { status: 0, err: '' });
});

const unsuitable: Record<string, [change: string, message: RegExp]> = {
  Ubuntu: [
    `printf 'ID=ubuntu\\nPRETTY_NAME="Ubuntu 24.04"\\nVERSION_CODENAME=noble\\n' >os-release`,
    /distribution: .*Ubuntu 24.04\n.*Containerfile/,
  ],
  Arm: [
    `printf '#!/bin/sh\\n[ $1 = -m ] && echo aarch64 || echo Linux' >bin/uname; chmod +x bin/uname`,
    /architecture: .*aarch64\n.*x86-64/,
  ],
  'no mirror': [': >apt/sources.list', /mirror: apt has no source.*\n.*deb http/],
  'a mirror that is down': ['rm -r mirror', /mirror: .* is not reachable\n.*apt-get update/],
  'a mirror without sources': ['echo x >mirror/dists/bookworm/Release', /mirror: .*no source packages/],
  'little memory': ['echo MemAvailable: 512000 kB >meminfo', /memory: .*500 MiB are available\n.*add memory/],
  'a small disk and a small /dev/shm': [
    'mount -o remount,size=100M volume; mount -o remount,size=64M /dev/shm',
    /disk: .*100 MiB are free\n.*FALCON_CACHE.*\n.*\/dev\/shm: .*64 MiB are free\n.*remount/,
  ],
};

for (const [name, [change, message]] of Object.entries(unsuitable))
  void t.test(name, options, async (t) => {
    t.match(onMachine(t, change, 'make demo'), { status: 2, err: message, began: false });
  });

void t.test('make deb names all that it lacks before it builds', options, async (t) => {
  const hide = 'for one in $(which -a micromamba); do mount --bind os-release "$one"; done';
  const err = /micromamba: .*\n.*github.com\/mamba-org.*\n.*mirror: .* lacks Debian trixie/;
  t.match(onMachine(t, hide, 'make deb'), { status: 2, err, began: false });
});

void t.test('not root', options, async (t) => {
  const asUser =
    'setpriv --reuid 65534 --inh-caps +dac_read_search --ambient-caps +dac_read_search cluster/build/prepare tests';
  t.match(onMachine(t, ':', asUser), { status: 1, err: /root: .*\n.*sudo/, began: false });
});
