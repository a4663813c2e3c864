/**
 * The rehearsal of a command: `falcon doctor`'s examination, for a configuration that no host has stored yet. It runs
 * before anything is stopped, moved or copied, and it is all that `--check` does.
 */
import { hostFacts } from '../../adapters/host-facts.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import type { ExaminedHost, Needs } from '../../hosts/host.js';
import { hasMachines, plannedHost } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { capacityTopics } from '../../hosts/trial/capacity.js';
import { optionalSteps } from '../../hosts/trial/start-steps.js';
import { FalconError } from '../../lib/errors.js';
import type { ErrorCode } from '../../lib/errors.js';
import type { Finding } from '../../lib/finding.js';
import { oneLine } from '../../lib/one-line.js';
import type { Output } from '../output.js';
import { allHosts, examineHere, examineMachines, labelOf } from './examine.js';
import type { Examined, Report, Scope } from './examine.js';

/** A finding that is not good, with the hosts that have it. */
export interface Problem {
  readonly state: Finding['state'];
  readonly what: string;
  readonly remedy: string;
  /** It was inferred and not tried, or a replica runs despite it. `--unchecked` overrides it. */
  readonly canOverride: boolean;
}

/** Of a new cluster. */
export async function rehearseCluster(place: ClusterPlace, needs: Needs): Promise<Problem[]> {
  const { config } = place;
  const cluster = examined(config, (node) => plannedHost(place, node));
  const scope = { nodes: config.nodes, needs, isNew: true };
  // Replicas on this machine are all alike, and their directory may be made without root.
  return problemsOf(
    await (hasMachines(place)
      ? examineMachines(cluster, scope)
      : examineHere(cluster, { ...scope, nodes: config.nodes.slice(0, 1) }, null)),
  );
}

/** Of a new member. `config` includes it. Members whose hosts cannot be reached are left out. */
export async function rehearseMember(
  cluster: OpenCluster,
  config: ClusterConfig,
  name: string,
): Promise<Problem[]> {
  const place = { directory: cluster.directory, config };
  const hosts = examined(config, (node) =>
    node.name === name ? plannedHost(place, node) : cluster.host(node.name).planning(config),
  );
  const scope = { nodes: [nodeNamed(config, name)], needs: { memory: true, dataBytes: 0 }, isNew: true };
  return problemsOf(
    await (hasMachines(place) ? examineMachines(hosts, scope) : examineHere(hosts, scope, null)),
  );
}

/**
 * Of a change from `earlier` to the cluster's configuration. What is bad under both does not count, so that one fault
 * does not block every change. The exception is a failed start of a replica in `restarted`.
 */
export async function rehearseChange(
  cluster: OpenCluster,
  earlier: ClusterConfig,
  restarted: readonly string[],
): Promise<Problem[]> {
  const reports = await examineUnder(cluster, cluster.config);
  if (problemsOf(reports).length === 0) return [];
  const before = await examineUnder(cluster, earlier);
  return problemsOf(
    reports.map(({ node, findings, start }) => {
      const known = before
        .filter((one) => one.node === node)
        .flatMap((one) => [...one.findings, ...one.start]);
      const isNew = (finding: Finding): boolean => !known.some((one) => isSame(one, finding));
      const counts = (finding: Finding): boolean =>
        isNew(finding) ||
        (finding.state === 'bad' && restarted.includes(node) && !optionalSteps.includes(finding.what));
      return { node, findings: findings.filter(isNew), start: start.filter(counts) };
    }),
  );
}

/** Free space and measured times differ from one look to the next. */
function isSame(one: Finding, other: Finding): boolean {
  const textOf = ({ what, state, found, remedy }: Finding): string =>
    [what, state, found.replaceAll(/[\d.]+ (\w*B|ms|s|ppm)\b/g, ''), remedy].join('\n');
  return textOf(one) === textOf(other);
}

function examineUnder(cluster: OpenCluster, config: ClusterConfig): Promise<Report[]> {
  const hosts = examined(config, ({ name }) => cluster.host(name).planning(config));
  const scope: Scope = { nodes: config.nodes };
  return hasMachines(cluster)
    ? examineMachines(hosts, scope)
    : examineHere(hosts, scope, hostFacts(cluster.directory, config.vm));
}

/** A host's probes last as long as its session, so each node gets one host. */
function examined(config: ClusterConfig, hostOf: (node: NodeConfig) => ExaminedHost): Examined {
  const hosts = new Map(config.nodes.map((node) => [node.name, hostOf(node)]));
  return { config, host: (name) => hosts.get(name)! };
}

interface Group {
  readonly finding: Finding;
  readonly nodes: string[];
  readonly canOverride: boolean;
}

const probes = /^(reach$|port of |RDMA (port|write) )/;

/** Hosts with the same finding share a line. */
export function problemsOf(reports: readonly Report[]): Problem[] {
  const groups = new Map<string, Group>();
  for (const { node, findings, start } of reports) {
    for (const finding of [...findings, ...start].filter(({ state }) => state !== 'good')) {
      const key = JSON.stringify(finding);
      const canOverride = start.includes(finding)
        ? [...capacityTopics, ...optionalSteps].includes(finding.what)
        : !probes.test(finding.what);
      const group = groups.get(key) ?? { finding, nodes: [], canOverride };
      if (node !== allHosts) group.nodes.push(node);
      groups.set(key, group);
    }
  }
  return [...groups.values()].map(({ finding, nodes, canOverride }) => ({
    state: finding.state,
    what: describe(finding, nodes),
    remedy: finding.remedy,
    canOverride,
  }));
}

/** The finding of a port names its hosts itself. */
function describe(finding: Finding, nodes: readonly string[]): string {
  if (finding.what.startsWith('port of ')) return finding.found;
  return `${labelOf(finding)}${nodes.length === 0 ? '' : ` on ${nodes.join(', ')}`}: ${finding.found}`;
}

/** Prints the warnings, and returns the rest.  */
export function obstaclesOf(problems: readonly Problem[], unchecked: boolean, output: Output): Problem[] {
  const obstacles = problems.filter(
    ({ state, canOverride }) => state === 'bad' && !(unchecked && canOverride),
  );
  warnOf(
    problems.filter((problem) => !obstacles.includes(problem)),
    output,
  );
  return obstacles;
}

export function warnOf(problems: readonly Problem[], { say }: Output): void {
  for (const { what, remedy } of problems) say(oneLine(`warning: ${what}: ${remedy}`));
}

/** Errors: `code`, if there are any. */
export function refuseProblems(obstacles: readonly Problem[], code: ErrorCode): void {
  if (obstacles.length === 0) return;
  const causes = obstacles.map(({ what, remedy }) => `${what} (${remedy})`);
  throw new FalconError(code, `nothing was changed: ${causes.join('; ')}`);
}
