/** Which QEMU is installed, whether Debian has a newer one, and whether a replica has to restart for it. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { installedQemuVersion, newerQemuVersion } from '../../src/adapters/qemu/qemu-version.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { parseConfig } from '../../src/api/config/config.js';
import { formats, version } from '../../src/lib/formats.js';
import { isOutdated, refuseStranger } from '../../src/operations/versions.js';
import { temporaryDirectory } from '../support/directory.js';

const [old, fixed] = ['7.2+dfsg-7+deb12u9', '7.2+dfsg-7+deb12u10'];

t.test('the version is that of the configured binary', (t) => {
  const directory = temporaryDirectory(t);
  const { vm } = parseConfig({
    ...{ version: 1, cluster: 'demo-0a1b2c3d', nodes: [{ name: 'h1', address: '10.0.0.1' }] },
    vm: { kind: 'qemu', qemu: join(directory, 'qemu-system-x86_64') },
  });
  t.equal(installedQemuVersion(vm), null);
  writeFileSync(join(directory, 'source-version'), `${old}\n`);
  t.equal(installedQemuVersion(vm), old);
  t.end();
});

t.test("only a newer source of the same series in apt's lists counts", (t) => {
  const directory = temporaryDirectory(t);
  const path = process.env['PATH'];
  process.env['PATH'] = `${directory}:${path}`;
  t.teardown(() => void (process.env['PATH'] = path));
  const newerIf = (known: string): string | null => {
    writeFileSync(join(directory, 'apt-cache'), `#!/bin/sh\necho 'Version: ${known}'\n`, { mode: 0o755 });
    return newerQemuVersion(old);
  };
  t.equal(newerIf(`1:${fixed}`), fixed);
  t.equal(newerIf(`1:${fixed}+b2`), fixed);
  for (const known of [`1:${old}`, `1:${old}+b1`, '1:7.2+dfsg-7', '1:10.0.2+ds-2', ''])
    t.equal(newerIf(known), null, known);
  t.end();
});

t.test('a replica is outdated by Falcon or by QEMU', (t) => {
  const running = { version: '0.1.0', qemuVersion: old };
  t.notOk(isOutdated(running, running));
  t.ok(isOutdated(running, { ...running, qemuVersion: fixed }));
  t.ok(isOutdated(running, { ...running, version: '0.2.0' }));
  t.notOk(isOutdated({ version: '0.1.0' }, { version: '0.1.0', qemuVersion: null }), 'neither names a QEMU');
  t.end();
});

void t.test('no replica is restarted under a guest on a QEMU from before 0.4.0', async (t) => {
  const replica = { node: 'h1', formats } as ReplicaStatus;
  const restart = (hasOlderGuest: boolean) => () =>
    refuseStranger(replica, { version, formats, hasOlderGuest }, [replica], new Map());
  t.throws(restart(true), { code: 'VERSION_MISMATCH', detail: /the guest of h1 .* Install 0\.4\.0/ });
  t.doesNotThrow(restart(false));
  const primary = { node: 'h2', formats, usage: { uptimeMs: null } } as unknown as ReplicaStatus;
  t.throws(() => refuseStranger(replica, { version, formats }, [replica, primary], new Map()), {
    code: 'VERSION_MISMATCH',
    detail: /the guest of h2 /,
  });
});
