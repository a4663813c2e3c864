/** The ways from and to libvirt that boot the guest. */
import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { guestAddress } from '../../../cluster/demo/libvirt-host.js';
import { quoted } from '../../../src/lib/shell.js';
import { Shop } from '../../support/libvirt.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 900_000;
const options = { skip: whyNoNamespaces() ?? false, timeout };
t.setTimeout(3 * timeout);

void t.test('a reboot replaces only the obstacle, and the domain gets it back', options, async (t) => {
  const shop = await Shop.start(t, '--graphics', 'none', '--video', 'vmvga');
  const { domain, host } = shop;
  const extra = join(host.images, 'extra.raw');
  writeFileSync(extra, Buffer.alloc(1 << 20));
  await domain.run('attach-disk', extra, 'sdb', '--targetbus', 'usb', '--live');
  await shop.remember('under libvirt');
  t.match(await shop.protect(), {
    status: 8,
    out: /usb bus of <disk> sdb.*\n<model type='vmvga'> of <video>.*: use --reboot/,
    err: / 2 obstacles/,
  });
  t.match(await shop.protect(['--reboot']), { status: 8, out: /would lose <disk> sdb.*--drop sdb/ });
  t.ok(await shop.counts(), 'without consent the guest is not stopped');
  const { out: plan } = await shop.protect(['--reboot', '--drop', 'sdb', '--check']);
  const ran = await shop.protect(['--reboot', '--drop', 'sdb']);
  t.match(ran, { status: 0, out: /stale: \S*shop.qcow2\n[^]*^PROTECTED/m });
  t.match(plan, /^changed: .*vmvga.* becomes VGA[^]*^dropped: <disk> sdb/m);
  t.ok(ran.out.startsWith(plan.replace(/^load: [^]*/m, '')), 'the check has printed the same plan');
  await t.rejects(domain.run('start'), /Protected by Falcon/);
  await shop.reconnect();
  t.equal(await shop.recall(), 'under libvirt');

  await shop.remember('under Falcon');
  t.match(await shop.unprotect(['--reboot']), { status: 0, out: /shop boots under libvirt/ });
  await shop.reconnect();
  t.equal(await shop.recall(), 'under Falcon');
  t.match(await domain.xml('live'), "type='vmvga'");
});

void t.test(
  'a protected domain reboots with its devices, and can be handed back afterwards',
  options,
  async (t) => {
    const shop = await Shop.start(t, '--graphics', 'none', '--disk', 'device=cdrom,bus=sata', '--vcpus', '2');
    t.match(await shop.protect(), { status: 0 });
    await shop.remember('before the reboot');
    t.match(await shop.falcon(['reset', shop.host.cluster]), { status: 0 });
    await shop.reconnect();
    t.match(await shop.under(shop.unprotect()), { status: 0, out: /shop runs under libvirt/ });
    t.equal(await shop.recall(), 'before the reboot');
  },
);

void t.test('protect gives up port isolation only by name, or after an answer', options, async (t) => {
  const shop = await Shop.start(t, '--graphics', 'none', '--xml', './devices/interface/port/@isolated=yes');
  const address = ['--address', `${guestAddress}/24`];
  const answer = (input: string): unknown => {
    const command = shop.commandBesideTap(address).map(quoted).join(' ');
    return spawnSync('script', ['--return', '--command', command, '/dev/null'], { input, encoding: 'utf8' });
  };
  t.match(await shop.protect(), { status: 8, out: /would lose the port isolation .*--drop isolation$/m });
  t.match(await shop.protect(['--check', '--drop', 'isolation']), { status: 0 });
  t.match(answer('no\n'), { stdout: /would lose the port isolation[^]*nothing was changed/ });
  t.notOk(existsSync(shop.host.cluster));
  t.match(answer('drop\n'), { status: 0, stdout: /\bPROTECTED/ });
  t.ok(await shop.counts(), 'the connection has survived');
});
