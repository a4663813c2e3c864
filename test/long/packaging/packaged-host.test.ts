/** The package on a host as operators have it: a full host name, sshd on another port, a noisy shell, and storage that is mounted late. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const cannot = whyNoMachines();
const patiently = { timeoutMs: 120_000, everyMs: 500 };
t.setTimeout(590_000);

t.test('one host', cannot === null ? { timeout: 580_000 } : { skip: cannot }, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names: ['h1'], deb });
  t.teardown(() => machines.stop());
  const there = (line: string): number | null => machines.ssh('h1', line).status;
  for (const line of [
    'hostname rack7.example.org',
    'systemd-run --service-type=notify /usr/sbin/sshd -D -p 2222',
    'sed -i "1i printf Welcome" .bashrc',
    // A container has no trace of its own. The unit's sandbox goes by the path.
    'mount -t tmpfs tracing /sys/kernel/tracing && mkdir /sys/kernel/tracing/instances',
    'mkdir -p /srv/volume /var/lib/falcon-shared && truncate -s 64M /srv/volume/a.raw',
  ])
    t.equal(there(line), 0, line);

  const directory = join(temporaryDirectory(t), 'c');
  const options = '--host root@h1:2222 --bridge br0 --address 10.88.0.50/24 --disk 64M';
  t.match(machines.falcon('init', directory, ...options.split(' ')), { status: 0 });
  const config = loadConfig(directory);
  const [home, unit, image] = [
    `/var/lib/falcon/${config.cluster}`,
    `falcond@${config.cluster}`,
    '/var/lib/falcon-shared/a.raw',
  ];
  for (const place of [directory, join(machines.root('h1'), home)])
    writeConfig(place, { ...config, nodes: config.nodes.map((node) => ({ ...node, disks: [image] })) });
  const agent = (action: string, variables = ''): number | null =>
    there(`OCF_RESKEY_directory=${home} ${variables} /usr/lib/ocf/resource.d/falcon/vm ${action}`);

  t.match(machines.falcon('up', directory).err, /a\.raw is missing: mount its storage/);
  t.equal(there(`systemctl start --no-block ${unit}`), 0, 'as at boot');
  t.equal(agent('monitor'), 7, 'no daemon: not running');
  t.equal(agent('validate-all'), 0);
  t.equal(agent('validate-all', 'OCF_RESKEY_node=h9'), 2, 'an unknown replica');
  t.equal(there(`test -e ${image}`), 1, 'no image was created in the mount point');
  t.equal(there('mount --bind /srv/volume /var/lib/falcon-shared'), 0);
  t.ok(await waitUntil(() => agent('monitor') === 0, patiently), 'it serves once the storage is mounted');
  t.equal(agent('start'), 0);

  const daemon = `$(systemctl show --property=MainPID --value ${unit})`;
  const creates = (path: string): boolean => there(`nsenter --mount --target ${daemon} mkdir ${path}`) === 0;
  t.ok(creates('/sys/kernel/tracing/instances/mine'), 'the daemon can create a trace instance');
  t.notOk(creates('/sys/kernel/tracing/mine'), 'the global trace stays read-only');

  t.equal(there(`kill -STOP ${daemon}`), 0);
  t.equal(agent('monitor'), 1, 'a daemon that hangs is an error');
  t.equal(agent('stop'), 0, 'which does not get the host fenced');
  t.equal(there(`kill -CONT ${daemon} && rm ${home}/h1/admin.sock`), 0);
  t.equal(agent('monitor'), 1, 'so is one that runs without its socket');
  t.equal(there(`rm ${home}/falcon.json`), 0);
  t.equal(agent('monitor'), 7, 'the initial probe of a host without the cluster');
  t.equal(agent('monitor', 'OCF_RESKEY_CRM_meta_interval=10000'), 5, 'a cluster that has vanished');
});
