/** virt-install's default guest, with SPICE and without an agent: `protect` finds its address, and unplugs its USB redirections. */
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { guestAddress } from '../../../cluster/demo/libvirt-host.js';
import { quoted } from '../../../src/lib/shell.js';
import { Shop } from '../../support/libvirt.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 900_000;
t.setTimeout(timeout);

void t.test('the default guest', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const shop = await Shop.start(t, '--graphics', 'spice,listen=none');
  const { domain, host } = shop;
  const redirections = async (): Promise<string[]> =>
    (await domain.xml('live')).match(/<redirdev [^]*?<\/redirdev>/g) ?? [];
  const [before, definition] = [await redirections(), await domain.xml('next')];
  t.equal(before.length, 2);
  t.match(await domain.xml('live'), /guest_agent\.0' state='disconnected'/);

  await t.test('its address', async (t) => {
    const check = async (...more: string[]): Promise<string> =>
      (await shop.protectBesideTap(['--check', ...more])).out;
    t.match(await check(), /address is unknown: pass --address/, 'it is silent, in no network of the host');
    const watched = await shop.under(check());
    t.match(watched, `address: ${guestAddress}/24\n`, 'it is learned from its traffic');
    t.match(watched, `assumed: the prefix length of ${guestAddress} is 24`);

    execFileSync('ip', ['-n', host.netns, 'address', 'add', '10.77.0.1/22', 'dev', 'br-shop']);
    const asked = await check();
    t.match(asked, `address: ${guestAddress}/22\n`, "it is silent, in the host's network");
    t.notMatch(asked, /prefix length/);

    t.notMatch(await shop.under(check('--address', `${guestAddress}/22`)), /--address/);
    t.match(
      await check('--address', '10.77.1.11/22'),
      `warning: the guest does not answer for --address 10.77.1.11; the guest has ${guestAddress}`,
    );
    t.match(
      await check('--address', '10.77.1.200/22'),
      /belongs to [0-9a-f:]{17} on br-shop.*: correct --address/,
    );
    t.match(await check('--address', '10.77.0.1/22'), /belongs to this host/);
  });

  const onTerminal = (answer: string): ReturnType<typeof runLong> => {
    const command = shop.commandBesideTap([]).map(quoted).join(' ');
    return runLong('sh', ['-c', 'echo "$1" | script -qec "$2" /dev/null', 'sh', answer, command]);
  };
  t.match(await onTerminal('n'), { status: 8, out: /Unplug the USB redirections redir0 and redir1\? / });
  t.same(await redirections(), before, 'neither a check nor a refusal unplugs them');
  t.notOk(existsSync(host.cluster));

  const virsh = execFileSync('sh', ['-c', 'command -v virsh'], { encoding: 'utf8' }).trim();
  const [shim, seen] = [join(shop.scratch, 'virsh'), join(shop.scratch, 'seen')];
  const fail = `${virsh} -c ${quoted(host.uri)} dumpxml shop | grep -q '<redirdev' || touch ${seen}; exit 1`;
  writeFileSync(shim, `#!/bin/sh\ncase "$*" in *fd:falcon*) ${fail};; esac\nexec ${virsh} "$@"\n`, {
    mode: 0o755,
  });
  const failed = await shop.protect(['--unplug-usb'], { PATH: `${shop.scratch}:${process.env['PATH']}` });
  t.match(failed, { err: /shop stays under libvirt/ });
  t.ok(existsSync(seen), 'the move has failed after the unplugging');
  t.same(await redirections(), before, 'and they are back');
  t.equal(await domain.xml('next'), definition);

  t.match(await shop.under(onTerminal('y')), { status: 0, out: /\bPROTECTED: the VM tolerates 1 replica/ });
});
