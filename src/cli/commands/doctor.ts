import { hostFacts } from '../../adapters/host-facts.js';
import type { HostFacts } from '../../adapters/host-facts.js';
import { thisCpuHost } from '../../hosts/cpu-host.js';
import { hasMachines, openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { asFalconError, exitCodes } from '../../lib/errors.js';
import { CpuFindings } from '../../operations/check/cpu-findings.js';
import { compareHosts, findingsOf } from '../../operations/check/host-findings.js';
import type { Finding } from '../../operations/check/host-findings.js';
import { portFindings } from '../../operations/port-findings.js';
import { pathFindings } from '../../operations/check/path-findings.js';
import { rdmaFindings } from '../../operations/check/rdma-findings.js';
import { readinessFindings } from '../../operations/check/readiness-findings.js';
import { fetchAll } from '../../operations/replicas.js';
import { aligned } from '../columns.js';
import type { Command, Output } from '../command.js';

export const doctor: Command = {
  name: 'doctor',
  summary: 'check that hosts can run replicas, and suggest fixes',
  about:
    'Checks this host, or all hosts of a cluster: kernel, privileges, CPU, memory, the disk of DIR (it\n' +
    'briefly writes a small file there), clocks, bridges, firewall and RDMA. Each host connects to the port\n' +
    'of every other member, over each path. DIR is a cluster directory, or the place for one. Without DIR it checks this host\n' +
    'for any cluster. The exit code is 1 if a host cannot run a replica.',
  place: hostedClusters,
  options: {
    json: {
      type: 'boolean',
      help: 'print an array of findings, or one for each of several hosts',
    },
  },
  async run(directory, options, output) {
    const cluster = clusterIn(directory);
    if (cluster !== null && hasMachines(cluster))
      return examineMachines(cluster, options.flag('json'), output);
    const findings = findingsOf(hostFacts(directory, cluster?.config.vm ?? null), cluster?.config ?? null);
    if (cluster !== null)
      findings.push(...(await new CpuFindings(cluster.config.vm).of(thisCpuHost.name, thisCpuHost)));
    if (cluster !== null)
      findings.push(
        ...pathFindings(cluster.config),
        ...(await rdmaFindings(cluster)),
        ...readinessFindings(await fetchAll(cluster)),
      );
    if (options.flag('json')) output.out(JSON.stringify(findings));
    else for (const line of findingLines(findings)) output.out(line);
    return exitOf(findings);
  },
};

/** All at once; one that cannot be reached is a finding, too. */
async function examineMachines(cluster: OpenCluster, json: boolean, output: Output): Promise<number> {
  const known: Record<string, HostFacts> = {};
  const cpus = new CpuFindings(cluster.config.vm);
  const askedAt = Date.now();
  let answeredAt = askedAt;
  const reports = await Promise.all(
    cluster.config.nodes.map(async (node) => {
      const { name } = node;
      try {
        const facts = (known[name] = await cluster.host(name).facts());
        answeredAt = Date.now();
        const cpu = node.vm ? await cpus.of(name, cluster.host(name)) : [];
        return { node: name, findings: [...findingsOf(facts, cluster.config, node), ...cpu] };
      } catch (error) {
        const found = asFalconError(error).message;
        const finding: Finding = { what: 'reach', state: 'bad', found, remedy: 'see whether ssh reaches it' };
        return { node: name, findings: [finding] };
      }
    }),
  );
  if (Object.keys(known).length > 1)
    reports.push({
      node: 'all',
      findings: [...compareHosts(known, askedAt, answeredAt), ...cpus.compared()],
    });
  const reached = reports.filter(({ node }) => Object.hasOwn(known, node));
  // Under "all", or under the only host that answers.
  const shared = reached.length > 1 ? reports.at(-1) : reached[0];
  const names = reached.map(({ node }) => node);
  shared?.findings.push(
    ...(await portFindings(
      cluster.host,
      cluster.config.nodes.filter(({ name }) => names.includes(name)),
    )),
    ...pathFindings(cluster.config, known),
    ...(await rdmaFindings(cluster, names)),
    ...readinessFindings(await fetchAll(cluster)),
  );
  if (json) output.out(JSON.stringify(reports));
  else
    for (const { node, findings } of reports) {
      output.out(`${node}:`);
      for (const line of findingLines(findings)) output.out(`  ${line}`);
    }
  return exitOf(reports.flatMap(({ findings }) => findings));
}

/** `--json` keeps the released names. */
const labels: Readonly<Record<string, string>> = { rights: 'privileges', 'forcing to disk': 'fsync' };

function findingLines(findings: readonly Finding[]): string[] {
  const rows = findings.flatMap(({ what, state, found, remedy }) => [
    [{ good: 'ok  ', warning: 'warn', bad: 'BAD ' }[state], labels[what] ?? what, found],
    ...(state === 'good' ? [] : [['', '', remedy]]),
  ]);
  return aligned(rows);
}

function exitOf(findings: readonly Finding[]): number {
  return findings.some(({ state }) => state === 'bad') ? exitCodes.failure : exitCodes.ok;
}

/** null: there is no cluster yet. */
function clusterIn(directory: string): OpenCluster | null {
  try {
    return openCluster(directory);
  } catch (error) {
    const { code } = asFalconError(error);
    // Who is not root may not look, and is told so.
    if (code === 'NOT_INITIALISED' || (code === 'CONFIG_UNREADABLE' && process.geteuid?.() !== 0))
      return null;
    throw error;
  }
}
