/** Statuses with a given verdict, and a cluster whose daemons are a function, for tests of what reads the verdict. */
import { parseConfig } from '../../src/api/config/config.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import type { MemberStanding, MemberVerdict, Verdict } from '../../src/guest/verdict.js';
import type { Host } from '../../src/hosts/host.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { formats } from '../../src/lib/formats.js';

const names = ['h1', 'h2', 'h3'];

export const threeHosts = parseConfig({
  version: 1,
  cluster: 'demo-0a1b2c3d',
  nodes: names.map((name, i) => ({ name, address: `10.0.0.${i + 1}` })),
  vm: { kind: 'qemu' },
});

export interface Situation extends Partial<Omit<Verdict<string>, 'members' | 'serving'>> {
  readonly primary?: string | null;
  /** Those not named are in sync, and not needed. */
  readonly standings?: Readonly<Record<string, MemberStanding>>;
  readonly needed?: Readonly<Record<string, MemberVerdict<string>['neededFor']>>;
  readonly power?: ReplicaStatus['power'];
}

export function rowsOf(situation: Situation): ReplicaStatus[] {
  const { primary = 'h1', tolerated = 1, designed = 1, outage = null } = situation;
  const members = names.map((node) => {
    const standing = situation.standings?.[node] ?? 'in-sync';
    return { node, standing, votes: standing !== 'unreachable', neededFor: situation.needed?.[node] ?? null };
  });
  const verdict = { serving: outage === null, tolerated, designed, outage, members };
  const peers = members.map(({ node, standing, votes }) => ({
    name: node,
    connected: votes,
    state: votes ? 'up' : 'down',
    witness: standing === 'witness',
    guest: standing === 'in-sync' || standing === 'out-of-sync',
  }));
  return names.map((node, index) => {
    const status = {
      node,
      formats,
      index,
      primary,
      view: 1,
      role: node === primary ? 'primary' : 'backup',
      gate: node === primary && outage === null ? 'open' : 'closed',
      guest: { state: 'ready' },
      bootWait: null,
      slowdowns: [],
      detection: { leaseMs: 60, configuredLeaseMs: 60, recentElections: 0 },
      sync: { active: null },
      peers: peers.filter(({ name }) => name !== node),
      release: { inSync: names.filter((_name, i) => members[i]?.standing === 'in-sync') },
    } as unknown as ReplicaStatus;
    const power = situation.power ?? { desired: 'running', lastHalt: null };
    return { ...status, power, protection: node === primary ? verdict : null };
  });
}

/** A cluster whose daemons respond to every request with `respond`. */
export function respondingCluster(
  respond: (node: string, method: string, params: unknown) => unknown,
  config: OpenCluster['config'] = threeHosts,
): OpenCluster {
  const host = (node: string): Host => {
    const ask = (method: string, params: unknown): Promise<unknown> =>
      new Promise((resolve) => resolve(respond(node, method, params)));
    return { ask, fate: () => Promise.resolve({ running: true, ended: null, at: 0 }) } as Host;
  };
  return { directory: '/nonexistent', config, host };
}

/** `after`: the situation that follows a request, by its node and method, like `h1 sync`. */
export function scriptedCluster(
  first: Situation,
  after: Readonly<Record<string, Situation>> = {},
): OpenCluster & { readonly requests: readonly string[]; readonly params: readonly unknown[] } {
  let situation = first;
  const requests: string[] = [];
  const params: unknown[] = [];
  const cluster = respondingCluster((node, method, given) => {
    if (method === 'status') return rowsOf(situation).find((row) => row.node === node);
    requests.push(`${node} ${method}`);
    params.push(given);
    situation = after[`${node} ${method}`] ?? situation;
    return {};
  });
  return { ...cluster, requests, params };
}
