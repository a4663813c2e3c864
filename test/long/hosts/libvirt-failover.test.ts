/** A running libvirt domain goes into Falcon, fails over, and goes back, on one TCP connection. */
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';

import t from 'tap';

import { guestAddress } from '../../../cluster/demo/libvirt-host.js';
import { filterDomain } from '../../../src/adapters/libvirt/domain-filter.js';
import { DomainXml } from '../../../src/adapters/libvirt/domain-xml.js';
import { loadConfig, mediaDirectory, nodePaths } from '../../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { Shop } from '../../support/libvirt.js';
import { whyNoNamespaces } from '../../support/network.js';

const timeout = 600_000;
t.setTimeout(timeout);

void t.test('protect and unprotect', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const shop = await Shop.start(t, '--graphics', 'spice,listen=none', '--xml', './cpu/@mode=maximum');
  const { domain, host } = shop;
  await domain.setAutostart(true);
  const before = await domain.xml('next');

  const checked = await shop.under(shop.protectBesideTap(['--check']));
  t.match(checked, { status: 8, err: /MIGRATION_REFUSED.*2 obstacles/ });
  const remedies = [...checked.out.matchAll(/: virsh (detach-device-alias) shop (.*)/g)];
  t.equal(remedies.length, 2, 'each USB redirection has its remedy');
  t.match(checked.out, `address: ${guestAddress}/24`, "the address is learned from the guest's traffic");
  await domain.run(remedies[0]![1]!, ...remedies[0]![2]!.split(' '));
  const accepted = await shop.under(shop.protect(['--check', '--unplug-usb']));
  t.match(accepted, { status: 0, out: /can be protected while it runs/ });
  t.match(
    accepted.out,
    /^load: .* changed, [1-9].* to disks, [1-9].* received, [1-9].* sent\nreplication: /m,
  );
  t.match(accepted.out, /^unplug: the USB redirection redir1,/m);
  t.equal(await domain.xml('next'), before, 'a check changes nothing');
  t.notOk(existsSync(host.cluster));

  t.match(await shop.under(shop.protectBesideTap(['--unplug-usb', '--address', `${guestAddress}/24`])), {
    status: 0,
    out: /^PROTECTED/m,
    err: /a trial on one machine/,
  });
  t.same(
    loadConfig(host.cluster).uplinks,
    ['br-shop'],
    'the client reaches it over the bridge that Falcon has joined',
  );
  const { out: events } = await shop.falcon(['events', host.cluster, '--json']);
  t.match(events, '"decision":"migration"');
  t.notMatch(events, '"decision":"boot"', 'the move is not recorded as a boot');
  t.match(
    await host.libvirt.run(['list', '--all', '--title']),
    /shop +shut off +Protected by Falcon as shop-/,
  );
  t.notOk((await domain.info()).autostart);
  await t.rejects(domain.run('start'), /Protected by Falcon as shop-\w+; to run it here: falcon unprotect/);
  t.match(await shop.unprotect(['--bridge', 'missing']), { status: 8, out: /libvirt cannot start.*missing/ });
  t.equal(loadConfig(host.cluster).nodes.length, 3, 'a domain that cannot start costs no backup');

  await shop.killPrimary();
  t.ok(await shop.counts(), 'the connection survives a failover');

  const { handover } = nodePaths(host.cluster, 'h3');
  const links = [{ from: handover, to: `${shop.scratch}/link` }];
  writeFileSync(
    handover,
    JSON.stringify({ step: 'released', uuid: 'planted', xml: before, autostart: false, links }),
  );
  t.match(await shop.unprotect(), { status: 8, err: /may come from another host/ }, 'a planted record');
  rmSync(handover);

  const stored = `${mediaDirectory(host.cluster)}/${qemuVmOf(loadConfig(host.cluster)).domain!.definition}`;
  const text = readFileSync(stored, 'utf8');
  t.same(
    filterDomain(new DomainXml(text), null, []).dropped,
    ['os/kernel', 'os/initrd', 'devices/disk/driver/@type', 'devices/disk/source'],
    'on another host a default domain loses only what is replaced anyway',
    { text },
  );
  t.match(await shop.unprotect(['--check']), { status: 0 }, "this host's own domain needs no review");
  t.match(await shop.falcon(['set', host.cluster, '--memory', '320M']), { status: 0 });
  t.match(await shop.falcon(['disk', 'add', host.cluster, '--size', '8M']), { status: 0 });
  await domain.run('desc', '--config', 'edited meanwhile');
  writeFileSync(stored, text.replace(/bridge=.br-shop./, "bridge='storage'"));
  const acceptanceOf = ({ out }: { out: string }): string[] => /--accept \w+/.exec(out)![0].split(' ');
  const moved = await shop.unprotect();
  t.match(moved, { status: 8, out: /^ {6}<source bridge="storage"\/>$/m }, 'a changed one is shown');
  const logged = text.replace('</serial>', `<log file='${shop.scratch}/log'/></serial>`);
  writeFileSync(stored, logged.replace(`${host.images}/shop.qcow2`, `${shop.scratch}/shop.qcow2`));

  const changed = await shop.unprotect(acceptanceOf(moved));
  t.match(changed, { status: 8 }, 'a digest accepts no other definition');

  t.match(await shop.under(shop.unprotect(acceptanceOf(changed))), {
    status: 0,
    out: /-original\.xml: <description>$.*shop runs under libvirt\nleft on the hosts:(\n.* MiB. Remove it: rm -r \S+){2}\n?$/ms,
    err: /left out: devices\/serial\/log$/m,
  });
  t.notMatch(await domain.xml('next'), shop.scratch, 'no path of the stored domain is used');
  t.ok(await shop.counts(), 'and the way back');
  t.match(await domain.info(), { autostart: true, persistent: true });
  const image = readdirSync(host.images).find((name) => name.endsWith('-disk0.raw'))!;
  t.match(await domain.xml('next'), image, 'its next boot has the newest disk');
  t.match(await domain.xml('next'), />327680<.*-disk1\.raw/s, 'and the pending changes');
  t.equal(statSync(`${host.images}/${image.replace('disk0', 'disk1')}`).size, 8 << 20);
  t.notMatch(await domain.xml('next'), /Falcon|shop\.qcow2/);
  t.notOk(existsSync(`${host.cluster}/falcon.json`), 'the cluster is gone');
});
