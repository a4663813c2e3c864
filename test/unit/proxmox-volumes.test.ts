/** Volumes of a Proxmox VE VM, with stand-ins for pvesm and lvchange. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { ProxmoxVolumes } from '../../src/import/proxmox-volumes.js';
import { temporaryDirectory } from '../support/directory.js';

void t.test('an inactive logical volume is read, and left inactive', async (t) => {
  const programs = temporaryDirectory(t);
  // Such a path reads as the logical volume NAME of the group shm.
  const prefix = mkdtempSync('/dev/shm/falcon-test-');
  const [inactive, active] = [`${prefix}-inactive`, `${prefix}-active`];
  const path = process.env['PATH'];
  t.teardown(() => {
    process.env['PATH'] = path;
    for (const one of [prefix, inactive, active]) rmSync(one, { recursive: true, force: true });
  });
  const program = (name: string, text: string): void =>
    writeFileSync(join(programs, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  program('pvesm', `echo "${prefix}-\${2#*:}"`);
  program(
    'lvchange',
    `echo "$*" >>"${programs}/calls"
    case "$*" in
      *-missing) exit 5 ;;
      '--activate y'*) truncate -s 1M "/dev/$4" ;;
      *) rm "/dev/$3" ;;
    esac`,
  );
  process.env['PATH'] = `${programs}:${path}`;
  writeFileSync(active, '');

  const volumes = new ProxmoxVolumes(new Map());
  t.match(volumes.find('scsi0', 'local-lvm:inactive', undefined), { path: inactive, format: 'raw' });
  t.match(volumes.find('scsi1', 'local-lvm:active', undefined), { path: active });
  t.equal(volumes.find('scsi2', 'local-lvm:missing', undefined), null);
  t.ok(existsSync(inactive));
  volumes.release();
  t.same([existsSync(inactive), existsSync(active)], [false, true]);
  t.equal(readFileSync(join(programs, 'calls'), 'utf8').match(/--activate n/g)?.length, 1);
});
