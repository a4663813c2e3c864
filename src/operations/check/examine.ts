/** Examines the hosts of a configuration. `falcon doctor` prints the result, and commands rehearse with it. */
import { existsSync } from 'node:fs';

import type { HostFacts } from '../../adapters/host-facts.js';
import { whyUnconfined } from '../../adapters/qemu/confinement.js';
import { installedQemu } from '../../adapters/qemu/qemu-version.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { ExaminedHost } from '../../hosts/host.js';
import { isHere } from '../../hosts/launch.js';
import { isLoopback } from '../../lib/loopback.js';
import type { Needs } from '../../hosts/trial/needs.js';
import type { Vcpu } from '../../lib/cpu.js';
import { asFalconError } from '../../lib/errors.js';
import { asFindings, findingOf, findingTable, type Finding, type FindingCode } from '../../lib/finding.js';
import { falconCommand } from '../../lib/shell.js';
import { portFindings } from '../port-findings.js';
import { qemuConfinementChecks } from './confinement-findings.js';
import { CpuFindings } from './cpu-findings.js';
import { compareHosts, findingsOf } from './host-findings.js';
import { pathFindings } from './path-findings.js';
import { rdmaFindings } from './rdma-findings.js';

export interface Examined {
  readonly config: ClusterConfig;
  readonly host: (node: string) => ExaminedHost;
}

export interface Scope {
  /** The nodes whose hosts and paths are examined. The others only take part as their peers. */
  readonly nodes: readonly NodeConfig[];
  readonly needs?: (node: NodeConfig) => Needs;
  /** Leaves out what a change cannot affect. `start`: only the trial start. `host`: also the settings. Absent: also the paths. */
  readonly upTo?: 'start' | 'host';
  /** The nodes are to join a running VM, whose guest has this vCPU; null: it is not known. */
  readonly joins?: Vcpu | null;
}

export interface Report {
  /** A node's name, or `allHosts`. */
  readonly node: string;
  readonly findings: Finding[];
}

export const allHosts = 'all';

/** For replicas on separate machines. A host that cannot be reached is a finding too. */
export async function examineMachines(cluster: Examined, scope: Scope): Promise<Report[]> {
  const { config } = cluster;
  const known: Record<string, HostFacts> = {};
  const cpus = new CpuFindings(config.vm, scope.joins);
  const askedAt = Date.now();
  let answeredAt = askedAt;
  const examine = async (node: NodeConfig): Promise<Report> => {
    const { name } = node;
    const host = cluster.host(name);
    try {
      const start = withCodes(await host.tryStart(scope.needs?.(node)));
      if (scope.upTo === 'start') return { node: name, findings: start };
      const facts = (known[name] = await host.facts());
      answeredAt = Date.now();
      const cpu = node.vm ? await cpus.of(name, host) : [];
      return { node: name, findings: [...findingsOf(facts, config, node), ...cpu, ...start] };
    } catch (error) {
      return { node: name, findings: [unreached(error)] };
    }
  };
  const reports = await Promise.all(scope.nodes.map(examine));
  if (scope.upTo !== undefined) return reports;
  const names = scope.nodes.map(({ name }) => name).filter((name) => Object.hasOwn(known, name));
  if (names.length > 1)
    reports.push({
      node: allHosts,
      findings: [...compareHosts(known, askedAt, answeredAt), ...cpus.compared()],
    });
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
    scope.nodes.map(async (node) => ({
      node: node.name,
      findings: await cluster.host(node.name).tryStart(scope.needs?.(node)),
    })),
  );
  if (scope.upTo !== undefined) return reports;
  // Falcon makes the namespaces, and no other program has a port there.
  const ports = await portFindings(
    cluster.host,
    scope.nodes.filter(({ netns }) => netns === null),
  );
  const findings =
    facts === null
      ? [...confinementHere(config), ...ports]
      : [
          ...findingsOf(facts, config),
          ...(await new CpuFindings(config.vm).of('this host', cluster.host(config.nodes[0]!.name))),
          ...ports,
          ...pathFindings(config),
          ...(await rdmaFindings(cluster)),
        ];
  return [{ node: allHosts, findings }, ...reports];
}

/** Without `ssh`, a node may still be another machine's. */
export function runsHere(node: NodeConfig): boolean {
  return node.netns !== null || isLoopback(node.address) || isHere({ ...node, ssh: '' });
}

export function confinementHere(config: ClusterConfig): Finding[] {
  const binary = installedQemu(config.vm);
  if (config.vm.kind !== 'qemu') return [];
  const unconfined = whyUnconfined(binary !== null && existsSync(binary) ? binary : null);
  return asFindings(qemuConfinementChecks({ unconfined }, config, null));
}

/**
 * A trial of release 0.4.0 has no codes, and does not report its sandbox. A later release may have codes that are not
 * known here.
 */
export function withCodes(trial: readonly Finding[]): Finding[] {
  const coded = trial.map((one) =>
    Object.hasOwn(findingTable, one.code)
      ? one
      : findingOf('uncoded', one.state, one.found, one.remedy, { what: one.what }),
  );
  if (coded.some(({ code }) => code === 'sandbox')) return coded;
  const found = 'its package is older than this one, so commands cannot change the VM';
  return [...coded, findingOf('release', 'warning', found, 'upgrade Falcon on this host')];
}

function unreached(error: unknown): Finding {
  const { code, message } = asFalconError(error);
  if (code === 'HOST_UNREACHABLE') return findingOf('reach', 'bad', message, 'see whether ssh reaches it');
  return findingOf('reach', 'bad', `${code}: ${message}`, `see ${falconCommand('help', code)}`);
}

/** `--json` keeps the released names. */
const labels: Readonly<Partial<Record<FindingCode, string>>> = { privileges: 'privileges', fsync: 'fsync' };

export function labelOf({ code, what }: Finding): string {
  return labels[code] ?? what;
}
