/** What doctor reports of the hosts' RDMA probes. Real writes: test/softroce/cluster-inside. */
import t from 'tap';

import { verbsOptions } from '../../src/adapters/addon/verbs-options.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { rdmaFindings } from '../../src/operations/check/rdma-findings.js';
import { dispatch } from '../../src/api/admin/request-table.js';
import { hostRequests } from '../../src/hosts/host-requests.js';
import { type RdmaEndpoint, type RdmaProbeStep, runRdmaProbeStep } from '../../src/hosts/rdma-probe.js';
import { FalconError } from '../../src/lib/errors.js';

const configWith = (more: object): ClusterConfig =>
  parseConfig({
    version: 1,
    cluster: 'demo-0a1b2c3d',
    fabric: 'verbs',
    nodes: [1, 2, 3].map((i) => ({ name: `h${i}`, address: `10.0.0.${i}` })),
    vm: { kind: 'none' },
    ...more,
  });
const config = configWith({});
const link = {
  device: 'mlx5_0',
  gid: '',
  linkLayer: 'infiniband',
  port: 1,
  gidIndex: -1,
  mtuBytes: 4096,
  inlineBytes: 256,
};

/** `faults`, by "node step" or "node step peer": an error, or why the link is down. */
async function examine(faults: Record<string, FalconError | string>, of = config): Promise<string[]> {
  const probe = (name: string, request: RdmaProbeStep): Promise<RdmaEndpoint> => {
    const fault = faults[`${name} ${request.step}${'peer' in request ? ` ${request.peer}` : ''}`] ?? '';
    if (typeof fault !== 'string') return Promise.reject(fault);
    return Promise.resolve({ link: { ...link, down: fault }, descriptor: name });
  };
  const findings = await rdmaFindings({
    config: of,
    host: (name) => ({ probeRdma: (request) => probe(name, request) }),
  });
  return findings.map(({ what, state, found }) => (state === 'good' ? what : `${state} ${what}: ${found}`));
}

await t.test('every pair is tested in both directions', async (t) => {
  t.same((await examine({ 'h3 write h1': new FalconError('FABRIC_DOWN', 'lost') })).slice(3), [
    'RDMA write h1, h2',
    'bad RDMA write h1, h3: h3 cannot write to h1: lost',
    'RDMA write h2, h3',
  ]);
  t.same(await examine({}, configWith({ fabric: 'tcp' })), []);
});

await t.test(
  'lost records name the fabric, also for a witness, which would not fall back to tcp',
  async (t) => {
    const nodes = config.nodes.map((node) => ({ ...node, vm: node.name !== 'h3' }));
    const last = async (code: 'FABRIC_CORRUPT' | 'FABRIC_DOWN'): Promise<string | undefined> =>
      (await examine({ 'h3 write h2': new FalconError(code, 'lost') }, { ...config, nodes })).at(-1);
    t.equal(
      await last('FABRIC_CORRUPT'),
      'bad RDMA write h2, h3: the verbs fabric corrupts writes from h3 (mlx5_0) to h2: lost',
    );
    t.equal(await last('FABRIC_DOWN'), 'RDMA write h2, h3');
  },
);

await t.test('a host that cannot take part is named, and the others are tested', async (t) => {
  for (const [fault, finding] of [
    ['no link', 'bad RDMA port h1: no link'],
    [new FalconError('VERBS_OPEN'), 'bad RDMA port h1: the RDMA device cannot be used'],
  ] as const)
    t.same(await examine({ 'h1 open': fault }), [
      finding,
      'RDMA port h2',
      'RDMA port h3',
      'RDMA write h2, h3',
    ]);
});

await t.test('malformed and misplaced steps are refused', async (t) => {
  const steps = [
    null,
    { step: 'write' },
    { step: 'connect', peer: 'h2' },
    { step: 'write', peer: 'h9' },
    { step: 'write', peer: 'h2' },
  ];
  const handlers = {
    'rdma-probe': (step: RdmaProbeStep) => runRdmaProbeStep(config, config.nodes[0]!, step),
  };
  for (const step of steps) {
    const params = step === null ? null : { cluster: config.cluster, node: 'h1', ...step };
    await t.rejects(dispatch(hostRequests, handlers, { method: 'rdma-probe', params }), {
      code: 'REQUEST_INVALID',
    });
  }
});

await t.test('path settings reach the fabric, and stay out of a file that has none', (t) => {
  const { verbs, nodes } = configWith({
    verbs: { followAddress: true, trafficClass: 106, serviceLevel: 3, pkey: '0x8001' },
  });
  t.has(verbsOptions(verbs, nodes[1]!, { waitsForDevice: false }), {
    trafficClass: 106,
    serviceLevel: 3,
    pkey: 0x8001,
    address: '10.0.0.2',
  });
  t.notMatch(JSON.stringify(configWith({ verbs: {} })), /followAddress|trafficClass|serviceLevel|pkey/);
  t.end();
});

await t.test("an earlier release's configuration keeps its port", (t) => {
  for (const given of [{}, { followAddress: false }]) {
    const { verbs, nodes } = configWith({ verbs: given });
    t.equal(verbsOptions(verbs, nodes[1]!, { waitsForDevice: true }).address, '');
  }
  t.end();
});
