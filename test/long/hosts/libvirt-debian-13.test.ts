/** A default domain of Debian 13's libvirt and QEMU goes into Falcon's QEMU 10.0, fails over, and goes back. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { LibvirtHost } from '../../../cluster/demo/libvirt-host.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { Shop } from '../../support/libvirt.js';
import { whyNoMachines } from '../../support/machines.js';

const timeout = 1_800_000;
t.setTimeout(timeout);

const build = (script: string, ...args: string[]): string =>
  execFileSync(join(repositoryRoot, script), args, { encoding: 'utf8' }).trim();

void t.test('a domain of Debian 13', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const qemu = ['--qemu', build('cluster/qemu/build', '--series', '10.0')];
  const layers = build('test/machines/root', '--release', 'trixie', '--libvirt').replaceAll('\n', ':');
  const host = new LibvirtHost([join(repositoryRoot, 'test/machines/enter'), layers]);
  const shop = await Shop.startOn(host, t, ['--osinfo', 'debian13', '--graphics', 'spice,listen=none']);
  t.match(await shop.domain.xml('next'), /pc-q35-10\.0/);

  const { out } = await shop.protect([...qemu, '--check']);
  for (const [, command, options] of out.matchAll(/: virsh (detach-device-alias) shop (.*)/g))
    await shop.domain.run(command!, ...options!.split(' '));
  t.match(await shop.protect([...qemu, '--check']), { status: 0, out: /can be protected while it runs/ });
  t.match(await shop.under(shop.protect(qemu)), { status: 0, out: /^PROTECTED/m });
  await t.rejects(shop.domain.run('start'), /Protected by Falcon/);

  await shop.killPrimary();
  t.ok(await shop.counts(), 'the connection survives a failover');
  const back = await shop.under(shop.unprotect());
  t.match(back, { status: 0, out: /shop runs under libvirt/ }, back.err);
  t.ok(await shop.counts(), 'and the way back');
});
