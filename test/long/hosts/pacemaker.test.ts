/**
 * Three hosts with Pacemaker, as operators have them: the resource is where clients hear the VM. When a host has trouble, Pacemaker is
 * told, moves the resource without fencing anybody, and leaves what was frozen alone.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { type Ran, run, whyNoNamespaces } from '../../support/network.js';

const resource = 'vm1';
const answerMs = 60_000;
const cannot =
  whyNoNamespaces() ?? (existsSync('/usr/sbin/pacemakerd') ? null : 'Pacemaker is not installed');
t.setTimeout(400_000);

class Pacemaker {
  readonly folder: string;
  private readonly hosts = new Map<string, ChildProcess>();

  constructor(folder: string, nodes: readonly { name: string; address: string }[]) {
    this.folder = folder;
    writeFileSync(join(folder, 'authkey'), randomBytes(256), { mode: 0o400 });
    const list = nodes.map(
      ({ name, address }, i) =>
        `  node {\n    ring0_addr: ${address}\n    name: ${name}\n    nodeid: ${i + 1}\n  }\n`,
    );
    writeFileSync(
      join(folder, 'corosync.conf'),
      `totem {\n  version: 2\n  cluster_name: test\n  transport: knet\n}\nquorum {\n  provider: corosync_votequorum\n}\nnodelist {\n${list.join('')}}\nlogging {\n  to_syslog: no\n  to_stderr: yes\n}\n`,
    );
  }

  start(name: string, netns: string): void {
    const own = join(this.folder, name);
    mkdirSync(own);
    const child = spawn(join(repositoryRoot, 'test/pacemaker/node'), [netns, name, own], { stdio: 'ignore' });
    this.hosts.set(name, child);
  }

  isReady(): boolean {
    return [...this.hosts.keys()].every((name) => existsSync(join(this.folder, name, 'ready')));
  }

  /** A process inside. */
  private pidOf(name: string): string {
    const { pid } = this.hosts.get(name)!;
    const child = (one: string): string =>
      readFileSync(`/proc/${one}/task/${one}/children`, 'utf8').trim().split(' ')[0]!;
    return child(String(pid));
  }

  enter(name: string): string[] {
    return ['nsenter', '-t', this.pidOf(name), '-m', '-u', '-i', '-n', '-p'];
  }

  run(name: string, ...words: string[]): Ran {
    const [program = '', ...args] = [...this.enter(name), ...words];
    return run(program, ...args);
  }

  stop(): void {
    // unshare waits for its child, and takes it along.
    for (const child of this.hosts.values()) child.kill('SIGKILL');
  }
}

t.test('Pacemaker and Falcon', cannot === null ? {} : { skip: cannot }, async (t) => {
  const folder = temporaryDirectory(t);
  chmodSync(folder, 0o755);
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none');
  const command = join(folder, 'falcon');
  writeFileSync(
    command,
    `#!/bin/sh\nexec ${process.execPath} ${repositoryRoot}/dist/src/cli/main.js "$@"\n`,
    { mode: 0o755 },
  );
  const tell = join(folder, 'tell');
  cluster.configure(({ guard }) => ({ guard: { ...guard, notify: [tell] } }));
  t.match(await cluster.up(), { status: 0 });
  const { nodes } = cluster.place.config;
  const pacemaker = new Pacemaker(folder, nodes);
  t.teardown(() => pacemaker.stop());
  for (const { name, netns } of nodes) pacemaker.start(name, netns ?? '');
  t.ok(await waitUntil(() => pacemaker.isReady(), { timeoutMs: answerMs, everyMs: 200 }), 'Pacemaker runs');
  // As the package has it, but into the namespaces of the host's Pacemaker.
  const cases = nodes.map(({ name }) => `${name}) set -- ${pacemaker.enter(name).join(' ')} ;;`).join(' ');
  const script = join(repositoryRoot, 'cluster/ha/tell-pacemaker');
  writeFileSync(tell, `#!/bin/sh\ncase $FALCON_NODE in ${cases} esac\nexec "$@" ${script} ${resource}\n`, {
    mode: 0o755,
  });

  const agent = '/usr/lib/ocf/resource.d/falcon/vm';
  const parameters = { directory: cluster.directory, falcon: command };
  await t.test('the agent passes ocf-tester', async (t) => {
    const given = Object.entries({ ...parameters, node: 'h1' }).flatMap(([key, value]) => [
      '-o',
      `${key}=${value}`,
    ]);
    const tested = pacemaker.run('h1', 'ocf-tester', '-n', resource, ...given, agent);
    t.match(tested, { status: 0, out: /passed all tests/ }, tested.out + tested.err);
    t.end();
    await Promise.resolve();
  });

  const first = nodes[0]!.name;
  const online = (): boolean =>
    (pacemaker.run(first, 'crm_mon', '-1').out.match(/h1 h2 h3/) ?? []).length > 0;
  t.ok(await waitUntil(online, { timeoutMs: answerMs, everyMs: 500 }), 'all hosts are online');
  const nvpairs = (id: string, values: object): string =>
    Object.entries(values)
      .map(([key, value]) => `<nvpair id="${id}-${key}" name="${key}" value="${String(value)}"/>`)
      .join('');
  const configure = (scope: string, xml: string): void => {
    const made = pacemaker.run(
      first,
      'cibadmin',
      '--modify',
      '--allow-create',
      '--scope',
      scope,
      '--xml-text',
      xml,
    );
    t.match(made, { status: 0 }, made.err);
  };
  configure(
    'crm_config',
    `<crm_config><cluster_property_set id="o">${nvpairs('o', { 'stonith-enabled': 'false' })}</cluster_property_set></crm_config>`,
  );
  configure(
    'resources',
    `<resources><primitive id="${resource}" class="ocf" provider="falcon" type="vm">` +
      `<meta_attributes id="m">${nvpairs('m', { 'migration-threshold': 1 })}</meta_attributes>` +
      `<instance_attributes id="i">${nvpairs('i', parameters)}</instance_attributes>` +
      '<operations><op id="mon" name="monitor" interval="10s" timeout="20s"/></operations></primitive></resources>',
  );
  const where = (): string | null =>
    /running on: (\w+)/.exec(pacemaker.run(first, 'crm_resource', '--locate', '-r', resource).out)?.[1] ??
    null;
  const serves = async (): Promise<string> => (await cluster.primary()).node;
  const agreed = async (): Promise<boolean> => where() === (await serves());
  t.ok(
    await waitUntil(agreed, { timeoutMs: answerMs, everyMs: 200 }),
    'the resource is where the VM is heard',
  );

  await t.test('a host has trouble', async (t) => {
    const node = await serves();
    const told = await falcon(
      'report',
      cluster.directory,
      '--node',
      node,
      '--severity',
      'fatal',
      '--detail',
      'a fan has failed',
    );
    t.match(told, { status: 0 }, told.err);
    const since = Date.now();
    const moved = (): boolean => ![node, null].includes(where());
    t.ok(await waitUntil(moved, { timeoutMs: answerMs, everyMs: 20 }), 'Pacemaker moves the resource');
    t.comment(`within ${Date.now() - since} ms of the report's end`);
    t.ok(await waitUntil(agreed, { timeoutMs: answerMs, everyMs: 200 }));
    t.match((await cluster.replica(node)).guest, { state: 'frozen' }, 'what was frozen stays so');
    t.match(pacemaker.run(first, 'crm_mon', '-1'), { out: /Online: \[ h1 h2 h3 \]/ }, 'nobody was fenced');
  });
  t.match(await cluster.down(), { status: 0 });
});
