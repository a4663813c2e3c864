/** README's way in, on packaged hosts with Debian's libvirt: a domain is protected, loses its host, and is handed back on another. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { quoted } from '../../../src/lib/shell.js';
import { waitUntil } from '../../../src/lib/time.js';
import { libvirtSetUp } from '../../support/libvirt-set-up.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const timeout = 1_800_000;
const address = '10.88.0.50';
const images = '/var/lib/libvirt/images';
t.setTimeout(timeout);

const build = (script: string, ...args: string[]): string =>
  execFileSync(join(repositoryRoot, script), args, { encoding: 'utf8' }).trim();

void t.test(
  'protect and unprotect on three machines',
  { skip: whyNoMachines() ?? false, timeout },
  async (t) => {
    const machines = await Machines.start({
      names: ['h1', 'h2', 'h3'],
      deb: build('cluster/package/build'),
      libvirt: true,
    });
    t.teardown(() => machines.stop());
    const guest = build('cluster/guest/build', '--disk');
    const { append } = JSON.parse(readFileSync(join(guest, 'manifest.json'), 'utf8')) as { append: string };
    for (const name of machines.names) machines.output(name, libvirtSetUp);
    for (const file of ['vmlinux', 'initrd'])
      copyFileSync(join(guest, file), join(machines.root('h1'), images, file));
    const boot = `kernel=${images}/vmlinux,initrd=${images}/initrd,kernel_args="${append} falcon.ip=${address}/24"`;
    machines.output(
      'h1',
      `qemu-img create -q -f qcow2 ${images}/shop.qcow2 128M && virt-install --name shop --osinfo debian11 --virt-type qemu --import ` +
        `--memory 256 --disk ${images}/shop.qcow2 --network bridge=br0 --graphics none --noautoconsole --autostart --boot ${quoted(boot)}`,
    );
    const answers = (): boolean =>
      machines.run(['timeout', '2', 'redis-cli', '-h', address, 'ping']).out.includes('PONG');
    t.ok(await waitUntil(answers, { timeoutMs: 180_000, everyMs: 500 }), 'the domain serves');
    const client = await RemoteClient.start({
      netns: machines.operator,
      host: address,
      port: 6379,
      seed: 5,
      depth: 1,
    });
    t.teardown(() => client.stop());
    await client.say('write', 60_000);
    await expectServed(t, client);

    const protect = `falcon protect shop --host root@h2 --host root@h1 --host root@h3 --address ${address}/24`;
    t.match(machines.output('h1', `${protect} --check`), /can be protected while it runs/);
    t.match(machines.output('h1', protect), /^PROTECTED/m);
    await expectServed(t, client);
    t.match(machines.output('h1', 'virsh list --all --title'), /shop +shut off +Protected by Falcon/);

    await machines.kill('h1');
    await expectServed(t, client);
    await machines.boot('h1');
    t.match(
      machines.ssh('h1', 'virsh start shop'),
      { status: 1, err: /Protected by Falcon/ },
      'its stale image does not boot with the host',
    );
    const isProtected = (): boolean => machines.ssh('h3', 'falcon health shop').status === 0;
    t.ok(await waitUntil(isProtected, { timeoutMs: 180_000, everyMs: 1000 }));

    t.match(machines.output('h3', 'falcon unprotect shop'), /shop runs under libvirt/);
    await expectServed(t, client);
    await expectNothingLost(t, client);
    t.match(machines.ssh('h1', 'virsh start shop'), { status: 1 }, 'the first host still refuses');
    t.not(machines.ssh('h1', 'falcon up shop').status, 0, 'and so does the directory that is left there');
    machines.output('h1', 'falcon destroy shop --yes');
    t.match(machines.output('h3', 'virsh list'), /shop +running/);
    for (const name of machines.names)
      t.notMatch(
        machines.output(name, 'falcon list; ps -C falcond,node -o cmd= || true'),
        /shop|daemon.main/,
      );
  },
);
