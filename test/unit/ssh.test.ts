/** Sessions with other machines: what is sent, what comes back, and what every kind of end is reported as. */
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { nodeNames } from '../../src/cli/machines.js';
import { cpuHostAt } from '../../src/hosts/cpu-host.js';
import { SshSession } from '../../src/hosts/ssh.js';
import { repositoryRoot } from '../../src/lib/root.js';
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
  const session = new SshSession('root@h1');
  const answers = await Promise.all([
    refusal(session.request('fate', nobody, timeoutMs)),
    refusal(session.request('juggle', nobody, timeoutMs)),
    refusal(session.request('ask', { ...nobody, method: 'juggle' }, timeoutMs)),
    refusal(session.request('fate', { cluster: '../etc', node: 'h1' }, timeoutMs)),
  ]);
  t.match(answers, [/^NOT_INITIALISED/, /^METHOD_UNKNOWN/, /^METHOD_UNKNOWN/, /^CONFIG_INVALID.*cluster/]);
});

t.test('what no session comes of is said', async (t) => {
  const cases: readonly (readonly [script: string, expected: RegExp])[] = [
    ['echo "Permission denied (publickey)." >&2; exit 255', /^HOST_UNREACHABLE.*root@h1: Permission denied/],
    ['exit 127', /^HOST_UNREACHABLE.*install Falcon's package/],
    ['echo "Welcome to h1"; cat >/dev/null', /^HOST_UNREACHABLE.*says what is no answer/],
  ];
  for (const [script, expected] of cases) {
    await t.test(script, async (t) => {
      withSsh(t, script);
      t.match(await refusal(new SshSession('root@h1').request('fate', nobody, timeoutMs)), expected);
    });
  }
});

t.test('nodes are called like their hosts, if they can be', (t) => {
  t.same(nodeNames(['root@alpha', 'beta.example.org', 'ops@gamma']), ['alpha', 'beta', 'gamma']);
  t.same(nodeNames(['a.one.org', 'a.two.org']), ['h1', 'h2'], 'two of one name');
  t.same(nodeNames(['10.0.0.1', '10.0.0.2']), ['h1', 'h2'], 'addresses');
  t.same(nodeNames(['HostA', 'b']), ['h1', 'h2'], 'capitals');
  t.end();
});
