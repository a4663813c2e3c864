/** Choosing a CPU model, and comparing the CPUs of hosts. The hosts are made up; long/hosts/kvm-cpu asks a real one. */
import { pack, unpack } from 'msgpackr';
import t from 'tap';

import { whyItEnded } from '../../src/adapters/qemu/accelerator.js';
import { encodeHello, nonceBytes, parseHello } from '../../src/adapters/control/hello.js';
import { parse } from '../../src/api/schema.js';
import { vmSchema } from '../../src/api/config/vm-config.js';
import { chooseCpu, type CpuWish, requireCpu } from '../../src/operations/create/cpu-choice.js';
import { requirePassed } from '../../src/operations/check/verdict.js';
import { CpuFindings } from '../../src/operations/check/cpu-findings.js';
import { placeByCpu } from '../../src/operations/fleet/fleet-cpus.js';
import { MemberCpus } from '../../src/daemon/setup/member-cpus.js';
import type { CpuHost } from '../../src/hosts/cpu-host.js';
import { modelName } from '../../src/lib/cpu-models.js';
import { cpuMismatch, type CpuReport, type Vcpu } from '../../src/lib/cpu.js';
import { FalconError } from '../../src/lib/errors.js';
import { waitUntil } from '../../src/lib/time.js';
import { codeOf } from '../support/error-code.js';
import { refusal } from '../support/refusal.js';

const intel: Vcpu = {
  vendor: 'GenuineIntel',
  features: ['aes', 'avx'],
  tscKhz: 2_000_000,
  tscScaling: false,
};
const amd: Vcpu = { ...intel, vendor: 'AuthenticAMD' };
const kvm = { accelerator: 'kvm', cpuModel: null, qemu: null } as const;

function host(name: string, vcpu: Vcpu, models: string[], features: string[] = []): CpuHost {
  const runs = (model: string | null): boolean => model === null || models.includes(modelName(model));
  return {
    name,
    cpu: ({ cpuModel }) => Promise.resolve(runs(cpuModel) ? vcpu : { problem: 'lacks avx512f' }),
    offer: () => Promise.resolve({ models, features }),
  };
}

const older = ['Nehalem-v1', 'Haswell-v2', 'Haswell-v3', 'Haswell-v4'];
const haswell = host('haswell', intel, older, ['ssbd', 'vmx', 'invtsc']);
const icelake = host(
  'icelake',
  intel,
  [...older, 'Icelake-Server-v6'],
  ['ssbd', 'md-clear', 'vmx', 'invtsc'],
);
const epyc = host('epyc', amd, ['Nehalem-v1', 'Haswell-v4', 'EPYC-v3']);
const mute: CpuHost = {
  ...host('mute', intel, []),
  offer: () => Promise.reject(new FalconError('QEMU_FAILED', 'no KVM')),
};

async function choose(
  hosts: CpuHost[],
  wish: Partial<CpuWish> = {},
): Promise<{ model: string | null; printed: string }> {
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  const model = await chooseCpu({ ...kvm, imported: null, unchecked: false, ...wish }, hosts, {
    out: print,
    say: print,
  });
  return { model, printed: lines.join('\n') };
}

void t.test('vm.cpuModel takes features, except those that checkpoints do not support', (t) => {
  for (const cpuModel of ['host', 'Opteron_G5', 'Nehalem,+aes,-sse4.2,avx=on,vmx=off,-svm'])
    t.has(parse(vmSchema, { kind: 'qemu', cpuModel }, 'vm'), { cpuModel });
  for (const wrong of [
    '',
    'aes',
    '+aes ',
    'level=4',
    '+vmx',
    'svm=on',
    '+invtsc',
    '-enforce',
    'x_force_features=on',
  ])
    t.equal(
      codeOf(() => parse(vmSchema, { kind: 'qemu', cpuModel: `EPYC,${wrong}` }, 'vm')),
      'CONFIG_INVALID',
      wrong,
    );
  t.end();
});

void t.test('a new VM gets the best model that all its hosts support', async (t) => {
  t.equal((await choose([icelake])).model, 'Icelake-Server-v6,+ssbd,+md-clear');
  t.equal((await choose([icelake, haswell])).model, 'Haswell-v4,+ssbd');
  t.equal((await choose([epyc])).model, 'EPYC-v3');
  t.same(await choose([icelake], { accelerator: 'tcg' }), { model: null, printed: '' });
  t.match(await choose([icelake, mute]), { model: null, printed: /mute .* Nehalem: no KVM/ });
  t.match(await refusal(choose([icelake, epyc])), /^CPU_MISMATCH.*epyc has CPU vendor AuthenticAMD/);
  t.match(await choose([icelake, epyc], { unchecked: true }), {
    model: 'Haswell-v4',
    printed: /CPU_MISMATCH/,
  });
});

void t.test('a named model must fit; an imported one yields, and says so', async (t) => {
  const model = 'Icelake-Server-v6,-pku';
  t.equal((await choose([icelake], { cpuModel: model, imported: 'Haswell-v2' })).model, model);
  t.match(
    await refusal(choose([icelake, haswell], { cpuModel: model })),
    /^CPU_UNSUPPORTED.*haswell lacks avx512f/,
  );
  t.equal((await choose([icelake], { imported: model })).model, model);
  t.match(await choose([haswell], { imported: model }), {
    model: 'Haswell-v4',
    printed: /changed: CPU model.*avx512f/,
  });
});

void t.test('an imported model is kept where no other runs either', async (t) => {
  const unfit = { ...host('unfit', intel, []), cpu: () => Promise.resolve({ problem: 'lacks popcnt' }) };
  t.match(await choose([unfit], { imported: 'Skylake-Server' }), {
    model: 'Skylake-Server',
    printed: /^CPU_UNSUPPORTED: unfit lacks popcnt/,
  });
});

void t.test('vendor, features and TSC frequency are compared', (t) => {
  t.match(cpuMismatch(intel, amd), /vendor AuthenticAMD/);
  t.match(cpuMismatch(intel, { ...intel, features: ['aes'] }), /features avx$/);
  t.equal(cpuMismatch({ ...intel, features: ['aes'] }, intel), null, 'a newer QEMU may offer more');
  for (const sign of [1, -1]) {
    t.equal(cpuMismatch({ ...intel, tscKhz: 2_000_000 + sign * 500 }, intel), null);
    t.match(cpuMismatch({ ...intel, tscKhz: 2_000_000 + sign * 501 }, intel), /no TSC scaling/);
  }
  t.equal(cpuMismatch(intel, { ...intel, tscKhz: 3_000_000, tscScaling: true }), null);
  t.end();
});

void t.test('members are compared with the guest, not with the host that it has moved to', async (t) => {
  let loaded: number | null = null;
  const reports: CpuReport[] = [{ problem: 'has no KVM yet' }, { ...intel, tscScaling: true }];
  let recovered = false;
  const cpus = new MemberCpus(
    { probe: () => Promise.resolve(reports.shift()!), loadedTscKhz: () => loaded },
    ['h1', 'h2', 'h3'],
    { warn: () => undefined, recovered: () => void (recovered = true) },
  );
  await cpus.probe(1);
  cpus.met(1, intel);
  cpus.met(2, null);
  t.match(cpus.mismatch(1), /cannot be compared/);
  t.ok(await waitUntil(() => recovered, { timeoutMs: 60_000, everyMs: 1 }), 'a failed probe is repeated');
  t.equal(cpus.mismatch(1), null);
  loaded = 2_400_000;
  t.match(cpus.mismatch(1), /^h2 has a TSC of 2000000 kHz .* 2400000 kHz$/);
  t.equal(cpus.mismatch(2), null, 'a witness is accepted');
  cpus.met(1, { ...intel, tscScaling: true });
  t.equal(cpus.mismatch(1), null, 'a new host is judged afresh');
});

void t.test('a hello carries the CPU', (t) => {
  const sender = { cluster: 'c', node: 1, name: 'h2', fabric: 'tcp', incarnation: 1 };
  const rest = {
    nonce: new Uint8Array(nonceBytes),
    descriptor: new Uint8Array(),
    terms: {},
    places: [],
    standing: [],
  };
  const bytes = encodeHello({ ...sender, ...rest, cpu: intel });
  t.has(parseHello(bytes), { cpu: intel });
  const fields = unpack(bytes) as unknown[];
  const about = (unpack(fields[5] as Uint8Array) as unknown[]).slice(0, 5);
  t.equal(parseHello(pack(fields.with(5, pack([...about, { vendor: 7 }])))), null);
  t.end();
});

void t.test('doctor and member replace name what a host lacks', async (t) => {
  const findings = new CpuFindings(parse(vmSchema, { kind: 'qemu', ...kvm }, 'vm'));
  t.match(await findings.of('h1', icelake), [{ state: 'good', found: /^Nehalem / }]);
  await findings.of('h3', epyc);
  t.match(findings.compared(), [{ state: 'bad', found: /h3 has CPU vendor/ }]);
  const spec = { ...kvm, cpuModel: 'Icelake-Server-v6' };
  const join = async (vm: object, to: CpuHost): Promise<void> => {
    const joining = new CpuFindings(parse(vmSchema, { kind: 'qemu', ...vm }, 'vm'), intel);
    const reports = [{ node: 'h4', findings: await joining.of('h4', to) }];
    const quiet = { out: () => undefined, say: () => undefined };
    requirePassed(reports, { unchecked: true, refusal: 'CHANGE_REFUSED' }, quiet);
  };
  t.match(await refusal(join(spec, haswell)), /^CPU_UNSUPPORTED.*on h4: lacks avx512f/);
  t.match(await refusal(join(kvm, epyc)), /^CPU_MISMATCH/);
  await t.resolves(join(spec, icelake));
  t.match(await refusal(requireCpu(haswell, spec, null)), /^CPU_UNSUPPORTED.*haswell lacks avx512f/);
  t.match(await refusal(requireCpu(epyc, kvm, intel)), /^CPU_MISMATCH/);
  await t.resolves(requireCpu(icelake, spec, intel));
});

void t.test('placement finds hosts that fit the model and each other', async (t) => {
  const placed = async (fleet: CpuHost[], cpuModel: string | null): Promise<string> => {
    const place = (except: readonly string[]): Promise<string[]> => {
      const left = Object.keys(fleet).filter((name) => !except.includes(name));
      return left.length < 3
        ? Promise.reject(new FalconError('CHANGE_REFUSED', ''))
        : Promise.resolve(left.slice(0, 3));
    };
    const hostNamed = (name: string): CpuHost => fleet[Number(name)]!;
    return (await placeByCpu({ ...kvm, cpuModel }, { place, hostNamed }, { say: () => undefined })).join(' ');
  };
  t.equal(await placed([haswell, icelake, icelake, icelake], null), '0 1 2');
  t.equal(await placed([haswell, icelake, icelake, icelake], 'Icelake-Server-v6'), '1 2 3');
  t.equal(await placed([icelake, epyc, icelake, epyc, epyc], null), '1 3 4');
  t.equal(await placed([icelake, epyc, icelake, epyc], null), '0 1 2', 'init explains why none fit');
});

void t.test('a failed trial boot names the missing features', (t) => {
  const lines = [
    'CPUID.01H:ECX.sse4.1 [bit 19]',
    'CPUID.07H:EBX.avx2 [bit 5]',
    'MSR(10AH).mds-no [bit 5]',
  ].map((feature) => `qemu: warning: host doesn't support requested feature: ${feature}\n`);
  t.equal(whyItEnded(`${lines.join('')}qemu: no\n`), 'the host lacks sse4.1, avx2, mds-no');
  t.end();
});
