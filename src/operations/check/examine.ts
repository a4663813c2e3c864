/** Examines the hosts of a configuration. `falcon doctor` prints the result, and commands rehearse with it. */
import { existsSync } from 'node:fs';

import type { HostFacts } from '../../adapters/host-facts.js';
import { whyUnconfined } from '../../adapters/qemu/confinement.js';
import { installedQemu } from '../../adapters/qemu/qemu-version.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { ExaminedHost, Needs } from '../../hosts/host.js';
import { asFalconError } from '../../lib/errors.js';
import type { Finding } from '../../lib/finding.js';
import { falconCommand } from '../../lib/shell.js';
import { portFindings } from '../port-findings.js';
import { qemuConfinementChecks } from './confinement-findings.js';
import { CpuFindings } from './cpu-findings.js';
import { asFindings, compareHosts, findingsOf } from './host-findings.js';
import { pathFindings } from './path-findings.js';
import { rdmaFindings } from './rdma-findings.js';

export interface Examined {
  readonly config: ClusterConfig;
  readonly host: (node: string) => ExaminedHost;
}

export interface Scope {
  /** The nodes whose hosts and paths are examined. The others only take part as their peers. */
  readonly nodes: readonly NodeConfig[];
  readonly needs?: Needs;
  /** Their hosts have no part of the cluster yet. */
  readonly isNew?: boolean;
}

export interface Report {
  /** A node's name, or `allHosts`. */
  readonly node: string;
  readonly findings: Finding[];
  /** Of the trial of its start. After a bad one, a daemon that stops would not come back. */
  readonly start: readonly Finding[];
}

export const allHosts = 'all';

/** For replicas on separate machines. A host that cannot be reached is a finding too. */
export async function examineMachines(cluster: Examined, scope: Scope): Promise<Report[]> {
  const { config } = cluster;
  const known: Record<string, HostFacts> = {};
  const cpus = new CpuFindings(config.vm);
  const askedAt = Date.now();
  let answeredAt = askedAt;
  const examine = async (node: NodeConfig): Promise<Report> => {
    const { name } = node;
    const host = cluster.host(name);
    try {
      const start = await host.tryStart(scope.needs);
      if (start === null && scope.isNew === true) return { node: name, findings: [untried], start: [] };
      const facts = (known[name] = await host.facts());
      answeredAt = Date.now();
      const cpu = node.vm ? await cpus.of(name, host) : [];
      return {
        node: name,
        findings: [...findingsOf(facts, config, node), ...cpu],
        start: start ?? [untried],
      };
    } catch (error) {
      return { node: name, findings: [unreached(error)], start: [] };
    }
  };
  const reports = await Promise.all(scope.nodes.map(examine));
  const names = scope.nodes.map(({ name }) => name).filter((name) => Object.hasOwn(known, name));
  if (names.length > 1) {
    const findings = [...compareHosts(known, askedAt, answeredAt), ...cpus.compared()];
    reports.push({ node: allHosts, findings, start: [] });
  }
  const peers = config.nodes.filter((node) => names.includes(node.name) || !scope.nodes.includes(node));
  const shared = names.length > 1 ? reports.at(-1) : reports.find(({ node }) => node === names[0]);
  shared?.findings.push(
    ...(await portFindings(cluster.host, peers, names)),
    ...pathFindings(config, known),
    ...(await rdmaFindings(
      cluster,
      peers.map(({ name }) => name),
      names,
    )),
  );
  return reports;
}

/** For replicas on this machine. `facts`: null leaves the machine's own settings out, except for QEMU's confinement. */
export async function examineHere(
  cluster: Examined,
  scope: Scope,
  facts: HostFacts | null,
): Promise<Report[]> {
  const { config } = cluster;
  const reports = await Promise.all(
    scope.nodes.map(async ({ name }): Promise<Report> => {
      const start = await cluster.host(name).tryStart(scope.needs);
      return { node: name, findings: [], start: start ?? [] };
    }),
  );
  if (facts === null) return [{ node: allHosts, findings: confinementHere(config), start: [] }, ...reports];
  const outside = scope.nodes.filter(({ netns }) => netns === null);
  const findings = [
    ...findingsOf(facts, config),
    ...(await new CpuFindings(config.vm).of('this host', cluster.host(config.nodes[0]!.name))),
    ...(await portFindings(cluster.host, outside)),
    ...pathFindings(config),
    ...(await rdmaFindings(cluster)),
  ];
  return [{ node: allHosts, findings, start: [] }, ...reports];
}

function confinementHere(config: ClusterConfig): Finding[] {
  const binary = installedQemu(config.vm);
  if (binary === null || !existsSync(binary)) return [];
  return asFindings(qemuConfinementChecks({ unconfined: whyUnconfined(binary) }, config, null));
}

const untried: Finding = {
  what: 'start',
  state: 'warning',
  found: 'not tried: its release cannot rehearse',
  remedy: 'upgrade Falcon on this host',
};

function unreached(error: unknown): Finding {
  const { code, message } = asFalconError(error);
  const remedy =
    code === 'HOST_UNREACHABLE' ? 'see whether ssh reaches it' : `see ${falconCommand('help', code)}`;
  return { what: 'reach', state: 'bad', found: message, remedy };
}

/** `--json` keeps the released names. */
const labels: Readonly<Record<string, string>> = { rights: 'privileges', 'forcing to disk': 'fsync' };

export function labelOf({ what }: Finding): string {
  return labels[what] ?? what;
}
