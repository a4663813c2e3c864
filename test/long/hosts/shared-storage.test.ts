/**
 * A VM with one replica, whose disk is on storage that two hosts share: it starts on the other host when its own is switched off for sure, and never runs twice, also
 * if the "dead" host comes back in the moment in which the other one begins.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { FleetVm } from '../../../src/api/admin/fleet.js';
import { permitPath } from '../../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { IpmiBmc } from '../../support/bmc.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const cannot = whyNoMachines();
const password = 'bmc-secret';
const address = '10.88.0.50';
const names = ['k1', 'k2'] as const;
t.setTimeout(590_000);

/** Counts guests all the time, also while a command holds up this process. */
class Watcher {
  private readonly child: ChildProcess;
  private said = '';

  constructor(spaces: readonly string[]) {
    const script = `
      most=0
      while read -r -t 0.05 || (($? > 128)); do
        now=$(for space in "$@"; do ip netns pids "$space"; done | sed 's|.*|/proc/&/comm|' | xargs cat 2>/dev/null | grep -c '^qemu-system')
        ((now > most)) && most=$now
      done
      echo "$most"`;
    this.child = spawn('bash', ['-c', script, 'watcher', ...spaces], { stdio: ['pipe', 'pipe', 'inherit'] });
    this.child.stdout?.on('data', (text: Buffer) => (this.said += text.toString()));
  }

  /** Returns the most guests that ran at once. */
  async stop(): Promise<number> {
    if (this.child.exitCode === null) {
      const ended = once(this.child, 'close');
      this.child.stdin?.end();
      await ended;
    }
    return Number(this.said);
  }
}

t.test('one replica, two hosts', cannot === null ? {} : { skip: cannot }, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const folder = temporaryDirectory(t);
  const shared = join(folder, 'shared');
  mkdirSync(shared);
  const machines = await Machines.start({ names, deb, shared });
  t.teardown(() => machines.stop());
  const falcon = (line: string, ...more: string[]): string => {
    const ran = machines.falcon(...line.split(' '), ...more);
    t.equal(ran.status, 0, `${line}: ${ran.err}`);
    return ran.out;
  };
  /** Where a guest runs at this moment. */
  const running = (): string[] =>
    names.filter((name) => {
      const pids = execFileSync('ip', ['netns', 'pids', machines.spaceOf(name)], { encoding: 'utf8' }).split(
        '\n',
      );
      return pids.some((pid) => {
        const path = `/proc/${pid}/comm`;
        return pid !== '' && existsSync(path) && readFileSync(path, 'utf8').startsWith('qemu-system');
      });
    });

  const powered = new Map<string, 'on' | 'off'>(names.map((name) => [name, 'on']));
  const returns: Promise<void>[] = [];
  const bmcs = names.map((name, i) => {
    const order = async (order: string): Promise<void> => {
      if (order !== 'off') return;
      await machines.kill(name);
      powered.set(name, 'off');
    };
    return new IpmiBmc({
      ...{ directory: folder, address: '10.88.0.100', port: 9001 + i, password },
      where: ['ip', 'netns', 'exec', machines.operator],
      power: () => powered.get(name) ?? 'off',
      order: (word) => void order(word),
    });
  });
  t.teardown(() => bmcs.forEach((bmc) => bmc.stop()));

  const manager = join(folder, 'm');
  process.env['FALCON_FLEET'] = manager;
  falcon('fleet init', manager);
  falcon('up', manager);
  t.teardown(() => machines.falcon('down', manager));
  const word = join(folder, 'password');
  writeFileSync(word, password, { mode: 0o600 });
  for (const [i, name] of names.entries())
    falcon(`host add ${name} --bmc`, bmcs[i]!.url, '--bmc-password-file', word);
  falcon('ha set kvm.ha.recover.failure.threshold=0');

  const vm = join(folder, 'vm');
  falcon(`init ${vm} --host root@k1 --bridge br0 --address ${address}/24 --disk 64M`);
  const file = join(vm, 'falcon.json');
  const config = JSON.parse(readFileSync(file, 'utf8')) as { cluster: string; nodes: object[] };
  const nodes = config.nodes.map((node) => ({ ...node, disks: ['/var/lib/falcon-shared/disk0.raw'] }));
  writeFileSync(file, JSON.stringify({ ...config, nodes }));
  writeFileSync(
    join(machines.root('k1'), 'var/lib/falcon', config.cluster, 'falcon.json'),
    readFileSync(file),
  );
  writeFileSync(join(shared, 'disk0.raw'), '');
  truncateSync(join(shared, 'disk0.raw'), 64 << 20);
  const up = machines.falcon('up', vm);
  if (up.status !== 0) {
    t.fail(machines.ssh('k1', `journalctl -u falcond@${config.cluster} -o cat -n 30`).out);
    return;
  }
  falcon('vm add lone --from', vm);
  falcon('ha enable');
  t.same(running(), ['k1']);

  const watcher = new Watcher(names.map((name) => machines.spaceOf(name)));
  t.teardown(() => watcher.stop());
  const state = (): FleetVm | undefined =>
    (JSON.parse(machines.falcon('vm', 'list', '--json').out || '[]') as FleetVm[])[0];
  const servesAt = (host: string): Promise<boolean> =>
    waitUntil(
      () => {
        // It comes back as soon as its power control has said Off.
        for (const [name, power] of powered) {
          if (power === 'on') continue;
          powered.set(name, 'on');
          returns.push(machines.boot(name));
        }
        return state()?.members.some((member) => member.host === host && member.state === 'serves') ?? false;
      },
      { timeoutMs: 200_000, everyMs: 200 },
    );
  /** It was fenced before the VM began elsewhere. */
  const order = (host: string): RegExp => new RegExp(`${host} .*-> Fenced[^]*lone .*serves`);
  const history = (): string => machines.falcon('events', manager).out;
  t.ok(await servesAt('k1'));

  /**
   * Back without a permit, k1 fails one start after another. The next of them now lasts until long after the
   * permit has come, so the manager's start finds it under way, and outlasts several health checks.
   */
  const prolongRefusal = (): void => {
    const permit = permitPath(join('/var/lib/falcon', config.cluster, 'k1'));
    const wait = `until grep -qf /proc/sys/kernel/random/boot_id ${permit}; do sleep 0.2; done; sleep 10`;
    const dropIns = join(machines.root('k1'), `etc/systemd/system/falcond@${config.cluster}.service.d`);
    mkdirSync(dropIns, { recursive: true });
    writeFileSync(join(dropIns, 'wait.conf'), `[Service]\nExecStopPost=+/bin/sh -c '${wait}'\n`);
    machines.output('k1', 'systemctl daemon-reload');
  };

  await t.test('a host dies, and comes back when the other one begins', async (t) => {
    await machines.kill('k1');
    t.ok(await servesAt('k2'), 'it serves on k2', { events: history() });
    t.equal(returns.length, 1);
    await Promise.all(returns);
    const changed = await waitUntil(() => state() === undefined || running().length !== 1, {
      timeoutMs: 20_000,
      everyMs: 500,
    });
    t.notOk(changed, 'it stays so');
    t.same(running(), ['k2']);
    t.match(falcon('events', manager), order('k1'));
    t.match(machines.run(['redis-cli', '-h', address, 'ping']), { out: /PONG/ });
  });

  await t.test(
    'a host loses its network and its storage, and its guest lives until the power goes',
    async (t) => {
      const isWell = (): boolean => /k1 +Available/.test(machines.falcon('host', 'list').out);
      t.ok(await waitUntil(isWell, { timeoutMs: 60_000, everyMs: 500 }));
      prolongRefusal();
      t.match(machines.ssh('k2', 'umount -l /var/lib/falcon-shared'), { status: 0 });
      machines.plug('k2', 'down');
      t.same(running(), ['k2'], 'it knows of nothing');
      t.ok(await servesAt('k1'), 'it serves on k1', { events: history() });
      t.equal(returns.length, 2);
      await Promise.all(returns);
      t.same(running(), ['k1']);
      t.match(falcon('events', manager), order('k2'));
      t.notMatch(history(), /replica k1 on k\d: failed/, 'at the first attempt');
      // A guest serves from the start of its boot.
      const answers = (): boolean => machines.run(['redis-cli', '-h', address, 'ping']).out.includes('PONG');
      t.ok(await waitUntil(answers, { timeoutMs: 60_000, everyMs: 500 }), 'Redis answers');
    },
  );
  t.equal(await watcher.stop(), 1, 'never two at once');

  const made = `vm add web --new ${join(folder, 'web')} --nodes 1 --bridge br0 --address 10.88.0.51/24 --memory 128M`;
  t.match(falcon(made), /the fleet manages web, on k\d/);
  t.match(machines.run(['redis-cli', '-h', '10.88.0.51', 'ping']), { out: /PONG/ });
});
