/** Sessions with other machines: what is sent, what comes back, and what every kind of end is reported as. */
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { nodeNames } from '../../src/operations/create/machines.js';
import { cpuHostAt } from '../../src/hosts/cpu-host.js';
import { RemoteHost } from '../../src/hosts/remote-host.js';
import { HostSession } from '../../src/hosts/session.js';
import { sshPort } from '../../src/hosts/ssh.js';
import { ByteReader } from '../../src/lib/byte-reader.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { moveMember } from '../../src/manager/kvm.js';
import { temporaryDirectory } from '../support/directory.js';
import { refusal } from '../support/refusal.js';

/** A program in the place of ssh: its last argument is the command, for a shell. */
function withSsh(t: Parameters<typeof temporaryDirectory>[0], script: string): void {
  const folder = temporaryDirectory(t);
  const host = join(folder, 'falcon-host');
  writeFileSync(
    host,
    `#!/bin/sh\nexec "${process.execPath}" "${repositoryRoot}/dist/src/hosts/main.js" "$@"\n`,
  );
  const ssh = join(folder, 'ssh');
  writeFileSync(ssh, `#!/bin/sh\nPATH="${folder}:$PATH"\nfor command; do :; done\n${script}\n`);
  chmodSync(host, 0o755);
  chmodSync(ssh, 0o755);
  const before = process.env['FALCON_SSH'];
  process.env['FALCON_SSH'] = ssh;
  t.teardown(() => {
    if (before === undefined) delete process.env['FALCON_SSH'];
    else process.env['FALCON_SSH'] = before;
  });
}

const timeoutMs = 10_000;
const nobody = { cluster: 'none-00000000', node: 'h1' };

t.test('CPU probes run on the other machine', async (t) => {
  withSsh(t, 'exec sh -c "$command"');
  const host = cpuHostAt('root@h1');
  const spec = { accelerator: 'kvm', cpuModel: 'EPYC,+ibpb', qemu: '/no/qemu' } as const;
  t.match(await host.cpu(spec), { problem: /^cannot run CPU model EPYC: .*\/no\/qemu/ });
  t.match(await refusal(host.offer(spec.qemu)), /^QEMU_FAILED/);
  t.match(await refusal(host.cpu({ ...spec, cpuModel: 'EPYC,+svm' })), /^CONFIG_INVALID/);
});

t.test('the other end answers, each request its own', async (t) => {
  withSsh(t, 'exec sh -c "$command"');
  const session = new HostSession('root@h1');
  const answers = await Promise.all([
    refusal(session.request('fate', nobody, timeoutMs)),
    refusal(session.request('juggle' as 'fate', nobody, timeoutMs)),
    refusal(session.request('ask', { ...nobody, method: 'juggle' }, timeoutMs)),
  ]);
  t.match(answers, [/^NOT_INITIALISED/, /^METHOD_UNKNOWN/, /^METHOD_UNKNOWN/]);
  await t.rejects(session.request('fate', { cluster: '../etc', node: 'h1' }, timeoutMs), {
    code: 'CONFIG_INVALID',
    path: 'cluster',
  });
});

t.test('what no session comes of is said', async (t) => {
  const cases: readonly (readonly [script: string, expected: RegExp])[] = [
    ['echo "Permission denied (publickey)." >&2; exit 255', /^HOST_UNREACHABLE.*root@h1: Permission denied/],
    ['exit 127', /^HOST_UNREACHABLE.*install Falcon's package/],
    ['echo "This account is not available."; exit 1', /^HOST_UNREACHABLE.*This account is not available/],
    [
      `echo '{"id":9,"result":0}'; echo garbage; cat >/dev/null`,
      /^HOST_UNREACHABLE.*sent an invalid response/,
    ],
  ];
  for (const [script, expected] of cases) {
    await t.test(script, async (t) => {
      withSsh(t, script);
      t.match(await refusal(new HostSession('root@h1').request('fate', nobody, timeoutMs)), expected);
    });
  }
});

t.test('a caller that polls does not repeat a login that was denied', async (t) => {
  for (const [said, deniedMs, expected] of [
    ['Permission denied', 60_000, 1],
    ['Permission denied', 0, 3],
    ['No route to host', 60_000, 3],
  ] as const) {
    const attempts = join(temporaryDirectory(t), 'attempts');
    withSsh(t, `printf x >>${attempts}; echo ${said} >&2; exit 255`);
    const session = Object.assign(new HostSession('root@h1'), { deniedMs });
    for (let i = 0; i < 3; i++) t.match(await refusal(session.request('fate', nobody, timeoutMs)), said);
    t.equal(readFileSync(attempts, 'utf8').length, expected);
  }
});

t.test('what a login shell prints is skipped', async (t) => {
  withSsh(t, `printf 'Welcome\\n{"id":1}\\nno newline'; exec sh -c "$command"`);
  t.match(await new HostSession('root@h1').request('health', {}, timeoutMs), { boot: String });
});

t.test('ports and IPv6 addresses, as ssh itself reads them', async (t) => {
  const config = join(temporaryDirectory(t), 'config');
  writeFileSync(config, 'Host h2\n  Port 2202\nHost fd00::2\n  Port 2206\n');
  withSsh(t, `exec /usr/bin/ssh -F "${config}" "$@"`);
  const ports = {
    h1: 22,
    'root@h2': 2202,
    'root@h2:23': 23,
    'root@fd00::2': 2206,
    '[fd00::2]': 2206,
    'root@[fd00::2]:24': 24,
  };
  for (const [destination, port] of Object.entries(ports))
    t.equal(await sshPort(destination), port, destination);
  for (const bad of ['', '-v', 'root@-v', 'h1:0', 'h1:65536', 'h1:', '[h1]:22', 'h 1', 'h1\n'])
    t.throws(() => sshPort(bad), { code: 'USAGE' }, JSON.stringify(bad));
});

t.test('nodes are called like their hosts, if they can be', (t) => {
  t.same(nodeNames(['root@alpha', 'beta.example.org', 'ops@gamma']), ['alpha', 'beta', 'gamma']);
  t.same(nodeNames(['a.one.org', 'a.two.org']), ['h1', 'h2'], 'two of one name');
  t.same(nodeNames(['10.0.0.1', '10.0.0.2']), ['h1', 'h2'], 'addresses');
  t.same(nodeNames(['root@alpha:2222', 'beta']), ['alpha', 'beta'], 'ports');
  t.same(nodeNames(['HostA', 'b']), ['h1', 'h2'], 'capitals');
  t.end();
});

const move = {
  ...nobody,
  host: 'root@h4=10.0.0.4',
  stop: true,
  token: { manager: 'fleet-1', view: 2, op: 3 },
};

t.test("the manager's order to move a member is a request, and its refusal has a code", async (t) => {
  withSsh(t, 'exec sh -c "$command"');
  const forged = { ...move, token: { ...move.token, manager: '../x' } };
  await t.rejects(moveMember('root@h1', forged, new AbortController().signal), {
    code: 'REQUEST_INVALID',
    detail: /^an order without/,
  });
});

t.test('a console on another machine', async (t) => {
  const open = () =>
    new RemoteHost(new HostSession('root@h1'), nobody.cluster, nobody.node).console({
      method: 'serial',
      params: {},
    });
  await t.test('carries bytes unchanged, and ends with ssh', async (t) => {
    withSsh(t, `echo Welcome; read -r request; echo '{"id":1,"result":{"bootOp":2}}'; exec head -c 256`);
    const { stream } = await open();
    const bytes = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
    stream.write(bytes);
    const reader = new ByteReader(stream);
    t.same(await reader.read(256), bytes);
    t.match(await refusal(reader.read(1)), /^CONSOLE_CLOSED/);
  });
  await t.test('reports why the other end has failed', async (t) => {
    withSsh(t, 'exec sh -c "$command"');
    t.match(await refusal(open()), /^NOT_INITIALISED.*root@h1/);
  });
});
