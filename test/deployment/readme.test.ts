/** README's "Protect a VM", and the routine work on its hosts. One connection to the guest lasts until the hosts shut down together. */
import t, { type Test } from 'tap';

import type { ClusterConfig } from '../../src/api/config/config.js';
import { whyNoMachines } from '../support/machines.js';
import { codeBlock, hosts, Site } from './site.js';

type Step = (t: Test, site: Site) => Promise<void>;

const timeout = 3_000_000;
t.setTimeout(timeout);

const lines = codeBlock('README.md', 'Protect a VM', 'sh').trim().split('\n');
const unused = new Set(lines);

/** README's line with that command. */
function readme(verb: string): string {
  const line = lines.find((one) => one.startsWith(`falcon ${verb} `));
  if (line === undefined) throw new Error(`README has no falcon ${verb}`);
  unused.delete(line);
  return line;
}

const tpm = 'TPM2TOOLS_TCTI=device:/dev/tpmrm0 tpm2';
const variable = '/sys/firmware/efi/efivars/Falcon-12345678-1234-1234-1234-123456789abc';
/** A sector that the guest's file system does not use. */
const sector = 'bs=512 count=1 of=/dev/vda seek=131000';
const units = '"falcond@*"';
const falconProcesses = 'ps -e -o args= | grep -E "[/]usr/lib/falcon/|[p]refix=swtpm-" || true';

async function expectSameBoot(t: Test, site: Site): Promise<void> {
  t.equal(await site.shell('echo $kept'), 'in-memory', 'the same boot answers, over the same connection');
}

const readStored = `${tpm} nvread -C o -s 3 1; tail -c 4 ${variable}; dd if=/dev/vda bs=512 skip=131000 count=1 status=none | head -c 4`;

async function expectStored(t: Test, site: Site): Promise<void> {
  t.equal(await site.shell(readStored), 'tpmuefidisk', 'the TPM, the UEFI variables and the disk are whole');
}

const steps: Record<string, Step> = {
  async 'the hosts are stock'(t, site) {
    t.match(
      await site.on('h1', 'getent ahostsv4 h1; grep -c h2 /etc/hosts || true'),
      /^127\.0\.1\.1 [^]*\n0\n$/,
    );
    t.equal(
      (
        await site.attempt(
          'h1',
          'ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null h1 true',
        )
      ).status,
      255,
      'h1 has no key for itself',
    );
    t.match(
      await site.on('h1', 'ssh h2 nmcli --get-values GENERAL.STATE,bridge.stp connection show br0'),
      /^yes\nactivated$/m,
    );
  },

  async selftest(t, site) {
    const { status, out, err } = await site.attempt('h1', readme('selftest'));
    t.equal(status, 0, out);
    t.notMatch(err, /--bridge|--cpus/);
  },

  async protect(t, site) {
    await site.startDomain();
    await site.shell('kept=in-memory');
    t.match(await site.on('h1', readme('protect')), /^PROTECTED/m);
    t.same(await site.portStates('h2'), ['forwarding', 'forwarding']);
    t.notMatch(await site.on('h1', `journalctl -u ${units}`), /QEMU_UNCONFINED/, 'the unit permits Landlock');
    t.match(await site.on('h1', readme('health')), /^PROTECTED: the VM tolerates 1 host failure/);
    const page =
      'exec 3<>/dev/tcp/127.0.0.1/8470 && printf "GET / HTTP/1.0\\r\\n\\r\\n" >&3 && head -n 1 <&3';
    const ui = `${readme('ui').replace(/#.*/, '')} & for i in $(seq 100); do (${page}) && break; sleep 0.3; done; kill $!`;
    t.match(await site.on('h1', ui), /^HTTP/m);
    await site.shell(`${tpm} nvdefine -Q -s 3 1; printf tpm | ${tpm} nvwrite -C o -i - 1
      printf '\\7\\0\\0\\0uefi' >${variable}; printf disk | dd ${sector} conv=sync,fsync`);
    await expectSameBoot(t, site);
  },

  async 'a connection survives a move there and back'(t, site) {
    for (const name of ['h2', 'h1']) {
      await site.on('h1', `falcon transfer-leader shop --to ${name}`);
      await expectSameBoot(t, site);
      await site.awaitProtection();
    }
    t.match(await site.on('h1', 'journalctl -u "falcon-taps@*"'), /cleared the tracking of \d+ connections/);
  },

  async "the servers' cable fails in one direction"(t, site) {
    await site.awaitPath('10.0.0.2');
    const { view } = await site.primary();
    const repair = site.cutCable();
    await expectSameBoot(t, site);
    await site.awaitPath(site.machines.address('h2'));
    await site.awaitProtection();
    t.match(
      await site.on('h3', 'falcon health shop'),
      'the path from h2 (10.0.0.2) to h1 (10.0.0.1) is down',
    );
    repair();
    await site.awaitPath('10.0.0.2');
    await expectSameBoot(t, site);
    t.equal((await site.primary()).view, view, 'nobody was elected');
  },

  async "a host's death and return"(t, site) {
    const { node: dead } = await site.primary();
    await site.machines.kill(dead);
    await expectSameBoot(t, site);
    await site.machines.boot(dead);
    await site.awaitProtection();
  },

  async 'all daemons are killed'(t, site) {
    await site.onAll(`systemctl kill --kill-whom=main --signal=KILL ${units}`);
    await expectSameBoot(t, site);
    await expectStored(t, site);
    await site.awaitProtection();
  },

  async 'all units are restarted'(t, site) {
    await site.onAll(`systemctl restart ${units}`);
    await expectSameBoot(t, site);
    await site.awaitProtection();
  },

  async 'the taps lose their bridges, and shared memory is cleaned'(t, site) {
    const detach =
      'for tap in $(ip -o link show type tun | cut -d: -f2); do ip link set $tap nomaster down; done';
    await site.onAll(`${detach}; find /dev/shm -type f -delete`);
    await expectSameBoot(t, site);
    await site.until('h2 counts while STP blocks its tap', async () =>
      /h2 .*link to the VM's LAN/.test((await site.attempt('h3', 'falcon health shop')).out),
    );
    t.match((await site.attempt('h1', 'falcon transfer-leader shop --to h2')).err, /LAN_LINK_DOWN/);
    await site.awaitProtection();
    t.same(await site.portStates('h2'), ['forwarding', 'forwarding']);
  },

  async 'a rolling reboot that waits for nothing but each boot'(t, site) {
    const { node: first } = await site.primary();
    for (const name of [first, ...hosts.filter((one) => one !== first)]) {
      await site.machines.shutDown(name);
      await site.machines.boot(name);
    }
    await expectSameBoot(t, site);
    t.match(site.machines.console(first), /falcon: shop\S*: handing over to h\d/);
    await site.awaitProtection();
  },

  async "the primary's host reboots after a fault of the backup, and its first starts fail"(t, site) {
    const { node: primary } = await site.primary();
    const backup = primary === 'h1' ? 'h2' : 'h1';
    const bootId = await site.shell('cat /proc/sys/kernel/random/boot_id');
    const { nodes } = JSON.parse(
      await site.on(primary, 'cat /var/lib/falcon/shop*/falcon.json'),
    ) as ClusterConfig;
    const { port } = nodes.find(({ name }) => name === primary)!;
    await site.on(
      primary,
      `cd /etc/systemd/system
      printf '[Socket]\\nListenStream=${port}\\nAccept=yes\\n[Install]\\nWantedBy=sockets.target\\n' >other.socket
      printf '[Service]\\nExecStart=/bin/true\\n' >other@.service
      systemctl enable other.socket`,
    );
    await site.on(backup, `falcon report shop --node ${backup} --severity recoverable --detail test`);
    await site.machines.shutDown(primary);
    await site.machines.boot(primary);
    await site.until('the unit does not retry its start', async () => {
      const { out } = await site.attempt(primary, 'journalctl -b -u "falcond@*" | grep -c EADDRINUSE');
      return Number(out) >= 2;
    });
    await site.on(primary, 'systemctl disable --now other.socket');
    await site.on(backup, `falcon report shop --node ${backup} --severity mended`);
    await site.awaitProtection();
    await expectSameBoot(t, site);
    t.equal(await site.shell('cat /proc/sys/kernel/random/boot_id'), bootId);
  },

  async backup(t, site) {
    await site.on('h1', 'falcon backup shop --to /root/shop.backup --download');
    await expectSameBoot(t, site);
    const stored = (text: string): Promise<string> =>
      site.on('h3', `grep -rlF '${text}' /var/lib/falcon || true`);
    t.not(await stored('root@h1'), '', "this searches the witness's files");
    t.equal(await stored('echo $kept'), '', 'none has what the client sent');
  },

  async 'a snapshot, a mistake and a revert'(t, site) {
    // Linux makes such variables immutable, so the mistake adds one.
    const stray = variable.replace('Falcon', 'Stray');
    t.match(
      await site.on('h1', 'falcon snapshot shop before-upgrade'),
      /^before-upgrade adds .* to \/\S+\/snapshots on h1 and h2/m,
    );
    await expectSameBoot(t, site);
    t.match(await site.on('h3', 'falcon health shop'), /^PROTECTED/);
    await site.shell(`printf bad | ${tpm} nvwrite -C o -i - 1; printf '\\7\\0\\0\\0oops' >${stray}
      printf gone | dd ${sector} conv=sync,fsync`);
    t.equal(await site.shell(`${readStored}; tail -c 4 ${stray}`), 'baduefigoneoops');
    t.match(await site.on('h1', 'falcon revert shop before-upgrade --yes'), /^to undo this: falcon revert /m);
    await site.awaitBoot();
    await site.shell('kept=in-memory');
    await expectStored(t, site);
    t.match(await site.shell(`cat ${stray}`), /No such file/);
    await site.awaitProtection();
    t.same(await site.onAll('ls /etc/systemd/system/multi-user.target.wants | grep -c falcond@'), [
      '1\n',
      '1\n',
      '1\n',
    ]);
    await site.on('h1', 'falcon transfer-leader shop');
    await expectStored(t, site);
    await site.awaitProtection();
  },

  async unprotect(t, site) {
    t.match(await site.on('h1', readme('unprotect')), /shop runs under libvirt/);
    await expectSameBoot(t, site);
    t.same([...unused], [], 'every line of README has run');
    t.same(await site.onAll(falconProcesses), ['', '', '']);
  },

  async restore(t, site) {
    await site.on('h1', 'virsh destroy shop');
    const where =
      '--host root@h1=10.0.0.1 --host root@h2=10.0.0.2 --witness root@h3 --bridge br0 --storage /srv/tank';
    await site.onAll('mkdir /srv/tank');
    await site.on('h1', `falcon restore /root/shop /root/shop.backup ${where} && falcon up /root/shop`);
    await site.awaitBoot();
    await expectStored(t, site);
    await site.awaitProtection();
    t.match(
      await site.on('h2', 'find /srv/tank /var/lib/falcon/shop* -name disk0.raw'),
      /^\/srv\/tank\S+\n$/,
    );
  },

  async 'a UPS shuts all hosts down'(t, site) {
    // The open descriptor keeps the write in the guest's page cache, until its shutdown syncs that.
    await site.shell(
      `echo 0 >/proc/sys/vm/dirty_writeback_centisecs; exec 7</dev/vda; printf last | dd ${sector} conv=sync`,
    );
    await Promise.all(hosts.map((name) => site.machines.shutDown(name)));
    await Promise.all(hosts.map((name) => site.machines.boot(name)));
    await site.awaitBoot();
    t.equal(await site.shell('dd if=/dev/vda bs=512 skip=131000 count=1 status=none | head -c 4'), 'last');
  },

  async 'down and purge leave no process'(t, site) {
    await site.on('h1', 'falcon down /root/shop');
    await site.onAll('dpkg --purge falcon && test ! -e /usr/bin/falcon');
    t.same(await site.onAll(falconProcesses), ['', '', '']);
  },
};

void t.test("README's deployment", { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const site = await Site.start(t);
  for (const [name, step] of Object.entries(steps)) {
    await t.test(name, { timeout }, (t) => step(t, site));
    if (!t.passing()) return;
  }
});
