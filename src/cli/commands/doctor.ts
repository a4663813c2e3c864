import { hostFacts, type HostFacts } from '../../adapters/host-facts.js';
import { hasMachines, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { asFalconError, exitCodes } from '../../lib/errors.js';
import type { Finding } from '../../lib/finding.js';
import { examineHere, examineMachines, labelOf, runsHere } from '../../operations/check/examine.js';
import { findingsOf } from '../../operations/check/host-findings.js';
import { readinessFindings } from '../../operations/check/readiness-findings.js';
import { fetchAll } from '../../operations/replicas.js';
import { aligned } from '../columns.js';
import type { Command, Output } from '../command.js';

export const doctor: Command = {
  name: 'doctor',
  summary: 'check that hosts can run replicas, and suggest fixes',
  about:
    'Checks this host, or all hosts of a cluster: kernel, privileges, CPU, memory, the disk of DIR (it\n' +
    'briefly writes a small file there), clocks, bridges, firewall and RDMA. Each host tries the start of its\n' +
    'replica, and connects to the port of every other member over each path. DIR is a cluster directory, or the place for\n' +
    'one. Without DIR it checks this host for any cluster. The exit code is 1 if a host cannot run a replica.',
  place: hostedClusters,
  options: {
    json: {
      type: 'boolean',
      help: 'print an array of findings, or one for each of several hosts',
    },
  },
  async run(directory, options, output) {
    const cluster = clusterIn(directory);
    if (cluster !== null && hasMachines(cluster)) return printMachines(cluster, options.flag('json'), output);
    const facts = hostFacts(directory, cluster?.config.vm ?? null);
    const findings = cluster === null ? findingsOf(facts, null) : await findingsHere(cluster, facts);
    if (options.flag('json')) output.out(JSON.stringify(findings));
    else for (const line of findingLines(findings)) output.out(line);
    return exitOf(findings);
  },
};

/** Replicas on one machine find much the same, which is listed once. */
async function findingsHere(cluster: OpenCluster, facts: HostFacts): Promise<Finding[]> {
  const nodes = cluster.config.nodes.filter(runsHere);
  const all = (await examineHere(cluster, { nodes }, facts)).flatMap(({ findings }) => findings);
  const distinct = new Map(all.map((finding) => [JSON.stringify(finding), finding]));
  return [...distinct.values(), ...readinessFindings(await fetchAll(cluster))];
}

async function printMachines(cluster: OpenCluster, json: boolean, output: Output): Promise<number> {
  const reports = await examineMachines(cluster, { nodes: cluster.config.nodes });
  // Under "all", or under the only host that answers.
  const shared = reports.findLast(({ findings }) => findings.every(({ code }) => code !== 'reach'));
  shared?.findings.push(...readinessFindings(await fetchAll(cluster)));
  if (json) output.out(JSON.stringify(reports));
  else
    for (const { node, findings } of reports) {
      output.out(`${node}:`);
      for (const line of findingLines(findings)) output.out(`  ${line}`);
    }
  return exitOf(reports.flatMap(({ findings }) => findings));
}

function findingLines(findings: readonly Finding[]): string[] {
  const rows = findings.flatMap((finding) => [
    [{ good: 'ok  ', warning: 'warn', bad: 'BAD ' }[finding.state], labelOf(finding), finding.found],
    ...(finding.state === 'good' ? [] : [['', '', finding.remedy]]),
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
    // A user other than root may not read it, and gets that error.
    if (code === 'NOT_INITIALISED' || (code === 'CONFIG_UNREADABLE' && process.geteuid?.() !== 0))
      return null;
    throw error;
  }
}
