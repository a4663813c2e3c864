/** A running domain is moved through a virsh that, like libvirt 8.0's, cannot pass descriptors. */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { Shop } from '../../support/libvirt.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 600_000;
t.setTimeout(timeout);

/** With $DENY, QEMU cannot connect either. */
const wrapper = (virsh: string): string => `#!/bin/sh
echo "$*" >>"$0.log"
case "$*" in
  *--pass-fds*) echo "error: command 'qemu-monitor-command' doesn't support option --pass-fds" >&2; exit 1 ;;
  *chardev-add*) [ -z "$DENY" ] || { echo '{"error":{"desc":"Permission denied"}}'; exit; } ;;
esac
exec ${virsh} "$@"
`;

void t.test(
  'protect and unprotect without --pass-fds',
  { skip: whyNoNamespaces() ?? false, timeout },
  async (t) => {
    const shop = await Shop.start(t, '--graphics', 'none', '--machine', 'pc-q35-6.2');
    const virsh = execFileSync('sh', ['-c', 'command -v virsh'], { encoding: 'utf8' }).trim();
    writeFileSync(join(shop.scratch, 'virsh'), wrapper(virsh), { mode: 0o755 });
    const env = { PATH: `${shop.scratch}:${process.env['PATH']}` };
    t.match(await shop.protect([], { ...env, DENY: '1' }), {
      status: 8,
      out: /libvirt before 8\.2 .*Permission denied.*: use --reboot/,
    });
    await shop.remember('before');
    t.match(await shop.under(shop.protect([], env)), { status: 0, out: /^PROTECTED/m });
    t.notMatch(readFileSync(join(shop.scratch, 'virsh.log'), 'utf8'), 'getfd');
    t.match(await shop.under(shop.unprotect([], env)), { status: 0, out: /shop runs under libvirt/ });
    await shop.domain.run('destroy');
    await shop.domain.run('start');
    await shop.reconnect();
    t.equal(await shop.recall(), 'before', 'the disk has arrived too');
  },
);
