/** The trial of a replica's start, and what a command makes of the findings. */
import { chmodSync, mkdirSync, rmSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { withLearner } from '../../src/api/config/membership.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { sandboxOf } from '../../src/hosts/trial/sandbox.js';
import { daemonSteps, growDisks, runSteps } from '../../src/hosts/trial/start-steps.js';
import { judgeCapacity } from '../../src/hosts/trial/capacity.js';
import { tryStart } from '../../src/hosts/trial/try-start.js';
import { findingOf, type Finding, type FindingCode } from '../../src/lib/finding.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { withCodes } from '../../src/operations/check/examine.js';
import { causedByChange } from '../../src/operations/check/rehearsal.js';
import { obstaclesOf, requirePassed } from '../../src/operations/check/verdict.js';
import { temporaryDirectory } from '../support/directory.js';
import { whyNoNamespaces } from '../support/network.js';

const directory = temporaryDirectory(t);
const gibibyte = 2 ** 30;

function file(name: string, text = '', bytes = text.length): string {
  const path = join(directory, name);
  writeFileSync(path, text);
  truncateSync(path, bytes);
  return path;
}

function program(name: string, body: string): string {
  const path = file(name, `#!/bin/sh\n${body}\n`);
  chmodSync(path, 0o755);
  return path;
}

const qemu = program('qemu', `echo '{"QMP": {}}'`);

function startOf({ vm = {}, node = {}, ...rest }: Record<string, object> = {}) {
  const config = parseConfig({
    version: 1,
    cluster: 'shop-0a1b2c3d',
    nodes: [{ name: 'h1', address: '127.0.0.1', ...node }],
    vm: { kind: 'qemu', qemu, address: '10.0.1.10', disks: [{ name: 'disk0', sizeMiB: 1 }], ...vm },
    ...rest,
  });
  return { directory, config, node: config.nodes[0]!, running: null, isNew: false };
}

async function faultsOf(start: Parameters<typeof runSteps>[1]): Promise<string> {
  const findings = await runSteps(daemonSteps, start);
  return findings
    .flatMap(({ what, state, found }) => (state === 'bad' ? `${what}: ${found}` : []))
    .join('\n');
}

void t.test('each setting that names something on the host is tried', async (t) => {
  const taken = createServer().listen(0, '127.0.0.1');
  t.teardown(() => void taken.close());
  await new Promise((resolve) => taken.once('listening', resolve));
  const { port } = taken.address() as AddressInfo;
  const twice = { disks: ['a', 'b'].map((name) => ({ name, sizeMiB: 1 })) };
  const cdrom = { cdroms: [{ name: 'cd', bus: 'sata', image: 'a'.repeat(64) }] };
  const mistakes: [Record<string, object>, RegExp][] = [
    [{ node: { disks: ['/dev/none/shop'] } }, /^disk images: .* attach the device$/],
    [{ node: { disks: [file('large', 'x'.repeat(2 ** 21))] } }, /^disk images: .* has 2097152 bytes/],
    [{ node: { disks: [directory] } }, /^disk images: .*EISDIR/],
    [{ node: { disks: [file('one'), file('one')] }, vm: twice }, /named for two disks$/],
    [{ vm: { qemu: '/nowhere/qemu' } }, /^boot files: ENOENT.*\/nowhere\/qemu'\nmachine: /],
    [{ vm: { qemu: program('stock', `echo '{"QMP": {}} CommandNotFound'`) } }, /is not Falcon's QEMU$/],
    [{ vm: { qemu: program('old', 'echo "no such machine" >&2; exit 1') } }, /: no such machine$/],
    [{ vm: { kernel: '/nowhere/kernel' } }, /^boot files: .*\/nowhere\/kernel/],
    [{ vm: { hardware: cdrom } }, /^media: .*a{64}/],
    [{ guard: { notify: ['/nowhere/page'] } }, /^programs: there is no \/nowhere\/page$/],
    [{ guard: { service: { probe: 'command', command: [file('text')] } } }, /text is not executable$/],
    [{ metrics: { port } }, /^metrics: h1 has another program on port/],
    [{ metrics: { port: 9100, address: '192.0.2.1' } }, /^metrics: h1 has no address 192.0.2.1$/],
    [
      { node: { netns: 'falcon-0a1b2c3d-h1' }, metrics: { port: 9100, address: '192.0.2.1' } },
      /^metrics: h1 has no address 192.0.2.1$/,
    ],
  ];
  t.equal(await faultsOf(startOf()), '');
  for (const [settings, cause] of mistakes) t.match(await faultsOf(startOf(settings)), cause);
  const held = startOf({ metrics: { port } });
  t.equal(await faultsOf({ ...held, running: held.config }), '', "the daemon's own port is no conflict");
  mkdirSync(join(directory, 'new'));
  const kernel = join(directory, 'new/restored-kernel/kernel');
  const delivered = { ...startOf({ vm: { kernel, hardware: cdrom } }), directory: join(directory, 'new') };
  t.equal(await faultsOf({ ...delivered, isNew: true }), '', 'a new cluster brings its files');
});

void t.test('a host needs room for the VM', (t) => {
  const enough = {
    memoryBytes: 8 * gibibyte,
    availableBytes: gibibyte,
    heldBytes: 0,
    cpus: 2,
    diskBytes: gibibyte,
  };
  const start = startOf({ vm: { memoryMiB: 4096, cpus: 2 }, node: { storage: '/srv' } });
  const judge = (less: object, needs = {}) =>
    judgeCapacity(start, { memory: false, dataBytes: 0, ...needs }, { ...enough, ...less });
  t.same(judge({}), []);
  t.match(judge({ memoryBytes: 2 * gibibyte }), [{ state: 'bad', found: /has 2.0 GiB, and the VM 4.0 GiB/ }]);
  t.match(judge({}, { memory: true }), [{ state: 'bad', found: /1.0 GiB are available/ }]);
  t.same(judge({ heldBytes: 3 * gibibyte }, { memory: true }), [], 'only the growth must be available');
  t.match(judge({ heldBytes: 3 * gibibyte }, { memory: true, spareMiB: 1 }), [
    { code: 'memory', state: 'bad' },
  ]);
  t.match(judge({}, { dataBytes: 2 * gibibyte }), [{ state: 'bad', found: /2.0 GiB of data/ }]);
  t.match(judge({ cpus: 1, diskBytes: 0 }), [{ state: 'warning' }, { state: 'warning' }]);
  t.end();
});

void t.test("the trial gets the unit's sandbox, with the operator's drop-in", (t) => {
  const unit = readFileSync(join(repositoryRoot, 'cluster/package/files/falcond@.service'), 'utf8');
  const dropIn = '[Service]\nDeviceAllow=/dev/vg/shop rw\n';
  const settings = sandboxOf(unit + dropIn, startOf({ node: { storage: '/srv/my vms' } }));
  for (const line of ['ProtectSystem=strict', 'DeviceAllow=/dev/vg/shop rw', 'ReadWritePaths="-/srv/my vms"'])
    t.ok(settings.includes(line), line);
  t.match(settings.join('\n'), /^ReadWritePaths=-\/var\/lib\/falcon\/shop-0a1b2c3d /m);
  t.notMatch(settings.join('\n'), /^(Exec|Restart=|#)/m);
  t.end();
});

void t.test(
  'a namespace that cannot be entered fails the trial',
  { skip: whyNoNamespaces() ?? false },
  async (t) => {
    const netns = `falcon-${process.pid}-broken`;
    mkdirSync('/run/netns', { recursive: true });
    writeFileSync(`/run/netns/${netns}`, '');
    t.teardown(() => rmSync(`/run/netns/${netns}`));
    const findings = await tryStart(startOf({ node: { netns }, vm: { cpus: 1, memoryMiB: 32 } }), {});
    t.strictSame(
      findings.map(({ code, state, canOverride }) => [code, state, canOverride]),
      [['sandbox', 'bad', false]],
    );
  },
);

void t.test('an image cannot grow beyond what its file system allows', async (t) => {
  const start = startOf({ node: { disks: [file('small')] } });
  const grown = (sizeMiB: number) => {
    const vm = { ...qemuVmOf(start.config), disks: [{ name: 'disk0', bus: 'virtio-blk' as const, sizeMiB }] };
    return runSteps([['disk-images', growDisks, '']], { ...start, config: { ...start.config, vm } });
  };
  t.strictSame(await grown(2), []);
  t.match(await grown(2 ** 44), [{ state: 'bad', found: /cannot hold a file of/ }]);
});

void t.test("a replaced member's own files do not stop its successor", async (t) => {
  mkdirSync(join(directory, 'h1/disks'), { recursive: true });
  t.teardown(() => rmSync(join(directory, 'h1'), { recursive: true }));
  file('h1/disks/disk0.raw', 'x'.repeat(2 ** 21));
  t.match(await faultsOf(startOf()), /^disk images: /);
  t.equal(await faultsOf({ ...startOf(), isEmpty: true }), '');
  const absent = startOf({ node: { disks: ['/dev/none/shop'] } });
  t.match(await faultsOf({ ...absent, isEmpty: true }), /attach the device$/);
});

const bad = (code: FindingCode, more = {}): Finding => ({
  ...findingOf(code, 'bad', 'wrong', 'fix it'),
  ...more,
});
const quiet = { out: () => undefined, say: () => undefined };

void t.test('--unchecked overrides an estimate, and never a failed trial', (t) => {
  const reports = [
    { node: 'h1', findings: [bad('bridge-firewall'), bad('memory')] },
    { node: 'h2', findings: [bad('bridge-firewall'), bad('machine', { what: 'memory' })] },
    { node: 'all', findings: [bad('port', { what: 'reworded' })] },
  ];
  const said: string[] = [];
  const output = { ...quiet, say: (line: string) => void said.push(line) };
  t.equal(obstaclesOf(reports, {}, output).length, 4);
  t.same(
    obstaclesOf(reports, { unchecked: true }, output).map(({ code }) => code),
    ['machine', 'port'],
    'whatever their labels are',
  );
  t.same(said, ['warning: bridge firewall on h1, h2: wrong: fix it', 'warning: memory on h1: wrong: fix it']);
  t.end();
});

void t.test('a change answers for the faults that it causes, whatever their wording', async (t) => {
  const counted = async (present: Finding[], next: Finding[], restarted: string[] = []): Promise<number> => {
    const under = (findings: Finding[]) => Promise.resolve([{ node: 'h1', findings }]);
    return obstaclesOf(await causedByChange(under(next), () => under(present), restarted), {}, quiet).length;
  };
  const [page, image] = [bad('programs', { subject: '/page' }), bad('disk-images', { subject: '/a' })];
  t.equal(await counted([page], [{ ...page, what: 'other', found: 'other', remedy: 'other' }], ['h1']), 0);
  t.equal(await counted([page], [page, { ...page, subject: '/probe' }]), 1);
  t.equal(await counted([{ ...page, state: 'warning' }], [page]), 1);
  t.equal(await counted([image], [image]), 0);
  t.equal(await counted([image], [image], ['h1']), 1, 'the replica would not start again');
  for (const code of ['sandbox', 'reach'] as const)
    t.equal(await counted([bad(code)], [bad(code)]), 1, `${code}: nothing was tried`);
});

void t.test('the trial of release 0.4.0 is shown by doctor, and passes no rehearsal', (t) => {
  const released = [{ what: 'machine', state: 'good', found: 'QEMU starts', remedy: '' }] as Finding[];
  t.has(withCodes(released), [
    { ...released[0], code: 'uncoded' },
    { code: 'release', state: 'warning' },
  ]);
  const rules = { unchecked: true, refusal: 'CHANGE_REFUSED' } as const;
  for (const trial of [released, []])
    t.throws(() => requirePassed([{ node: 'h1', findings: withCodes(trial) }], rules, quiet), {
      code: 'VERSION_MISMATCH',
    });
  t.end();
});

void t.test('a member is rehearsed in the configuration that it would have', (t) => {
  const { config, node } = startOf();
  const next = withLearner(config, { ...node, name: 'h2', address: '127.0.0.2' });
  t.match(next.membership, { ids: { h1: 0, h2: 1 }, learner: 'h2' });
  t.end();
});
