/**
 * The rehearsal of a command: `falcon doctor`'s examination, for a configuration that no host has stored yet. It runs
 * before anything is stopped, moved or copied, and it is all that `--check` does. `verdict.ts` judges the result.
 */
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { hostFacts } from '../../adapters/host-facts.js';
import { MediaCheck } from '../../adapters/qemu/media.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { bootDirectory, mediaDirectory, nodeNamed, type ClusterPlace } from '../../api/directory/cluster.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { ExaminedHost } from '../../hosts/host.js';
import { hasMachines, onReplicas, plannedHost, type OpenCluster } from '../../hosts/open-cluster.js';
import type { Needs } from '../../hosts/trial/needs.js';
import { hostedClusters } from '../../hosts/unit.js';
import type { Vcpu } from '../../lib/cpu.js';
import { asFalconError } from '../../lib/errors.js';
import { basisOf, findingOf, type Finding } from '../../lib/finding.js';
import { mediaOf } from '../../lib/hardware.js';
import {
  allHosts,
  confinementHere,
  type Examined,
  examineHere,
  examineMachines,
  type Report,
  runsHere,
  type Scope,
} from './examine.js';

/** Of a new cluster. */
export async function rehearseCluster(
  place: ClusterPlace,
  needs: (node: NodeConfig) => Needs,
  upTo?: Scope['upTo'],
): Promise<Report[]> {
  const { config } = place;
  const cluster = examined(config, (node) => plannedHost(place, node));
  if (hasMachines(place))
    return examineMachines(cluster, { nodes: config.nodes, needs, ...(upTo && { upTo }) });
  // Replicas on this machine are all alike, and their directory may be made without root.
  const reports = await examineHere(cluster, { nodes: config.nodes.slice(0, 1), needs, upTo: 'start' }, null);
  return [{ node: allHosts, findings: confinementHere(config) }, ...reports];
}

/**
 * Of an empty host that joins a running VM, as a new member or in the place of one. `config` includes it. `guest`: the
 * vCPU of the running guest; null: it is not known.
 */
export async function rehearseMember(
  cluster: OpenCluster,
  config: ClusterConfig,
  name: string,
  guest: Vcpu | null,
): Promise<Report[]> {
  const place = { directory: cluster.directory, config };
  const node = nodeNamed(config, name);
  const hosts = examined(config, (one) =>
    one === node ? plannedHost(place, one) : cluster.host(one.name).planning(config),
  );
  const scope: Scope = { nodes: [node], needs: () => ({ memory: true, isEmpty: true }), joins: guest };
  if (node.ssh !== null)
    return [
      { node: allHosts, findings: await deliveryFindings(place) },
      ...(await examineMachines(hosts, scope)),
    ];
  if (runsHere(node)) return examineHere(hosts, scope, null);
  const found = `this machine has no address ${node.address}, and no ssh destination leads to one that has`;
  const remedy = 'correct the address, pass --host, or skip the rehearsal with --unchecked';
  return [{ node: name, findings: [findingOf('reach', 'bad', found, remedy, { canOverride: true })] }];
}

/** A new host gets the VM's media and kernel from the operator's directory. */
async function deliveryFindings({ directory, config }: ClusterPlace): Promise<Finding[]> {
  const hosted = join(hostedClusters, config.cluster);
  const remedy = `copy it from ${hosted} of a member, or run the command there`;
  const findings: Finding[] = [];
  const check = new MediaCheck(mediaDirectory(directory));
  for (const subject of mediaOf(config.vm))
    await check.verify([subject]).catch((error: unknown) => {
      findings.push(findingOf('media', 'bad', asFalconError(error).detail, remedy, { subject }));
    });
  const { vm } = config;
  for (const path of vm.kind === 'qemu' ? [vm.kernel, vm.initrd] : []) {
    if (path === null || dirname(path) !== bootDirectory(hosted)) continue;
    const subject = join(bootDirectory(directory), basename(path));
    if (!existsSync(subject))
      findings.push(findingOf('boot-files', 'bad', `there is no ${subject}`, remedy, { subject }));
  }
  return findings;
}

/** Of a change from `earlier` to the cluster's configuration. `restarted`: the replicas that it restarts. */
export function rehearseChange(
  cluster: OpenCluster,
  earlier: ClusterConfig,
  restarted: readonly string[],
): Promise<Report[]> {
  const examineUnder = (config: ClusterConfig): Promise<Report[]> => {
    const hosts = examined(config, ({ name }) => cluster.host(name).planning(config));
    const scope: Scope = { nodes: config.nodes };
    return hasMachines(cluster)
      ? examineMachines(hosts, scope)
      : examineHere(hosts, scope, hostFacts(cluster.directory, config.vm));
  };
  return causedByChange(examineUnder(cluster.config), () => examineUnder(earlier), restarted);
}

export interface MachineChange {
  /** The members whose hosts are reachable. */
  readonly nodes: readonly string[];
  /** Applies the change to the configuration of one host, which may have paths and programs of its own. */
  readonly edit: (place: ClusterPlace) => ClusterConfig;
  /** The replicas restart for it now, and not at the VM's next boot. */
  readonly restarts: boolean;
}

/** Of a change of the VM's memory, vCPUs, disks or NICs. Errors: HOST_UNREACHABLE, those of `edit`. */
export async function rehearseMachine(
  cluster: OpenCluster,
  { nodes, edit, restarts }: MachineChange,
): Promise<Report[]> {
  const rehearse = async (name: string): Promise<Report[]> => {
    const host = cluster.host(name);
    const present = await host.config();
    const next = edit(onReplicas(cluster, present));
    const [before, after] = [qemuVmOf(present), qemuVmOf(next)];
    // Only a new NIC depends on the host's settings, such as its bridge's MTU.
    const addsNic = after.moreCards.some(({ mac }) => !before.moreCards.some((one) => one.mac === mac));
    const examineUnder = (config: ClusterConfig, needs: Needs): Promise<Report[]> => {
      const hosts = { config, host: () => host.planning(config) };
      const scope: Scope = {
        nodes: [nodeNamed(config, name)],
        needs: () => needs,
        upTo: addsNic ? 'host' : 'start',
      };
      return hasMachines(cluster) ? examineMachines(hosts, scope) : examineHere(hosts, scope, null);
    };
    const reports = examineUnder(next, { memory: after.memoryMiB > before.memoryMiB, addsDevices: true });
    return causedByChange(reports, () => examineUnder(present, {}), restarts ? [name] : []);
  };
  return (await Promise.all(nodes.map(rehearse))).flat();
}

/**
 * Leaves out the faults that the hosts have without the change too, so that one fault does not block every change.
 * A trial that could not run always counts, and so does a failed start of a replica in `restarted`.
 */
export async function causedByChange(
  next: Promise<Report[]>,
  examinePresent: () => Promise<Report[]>,
  restarted: readonly string[],
): Promise<Report[]> {
  const always = (node: string, finding: Finding): boolean =>
    basisOf(finding) === 'untried' ||
    (basisOf(finding) === 'start' && finding.state === 'bad' && restarted.includes(node));
  const faults = (await next).map(({ node, findings }) => ({
    node,
    findings: findings.filter(({ state }) => state !== 'good'),
  }));
  if (faults.every(({ node, findings }) => findings.every((one) => always(node, one)))) return faults;
  const present = await examinePresent();
  return faults.map(({ node, findings }) => {
    const known = present.flatMap((report) => (report.node === node ? report.findings : []));
    const isKnown = ({ code, subject, state }: Finding): boolean =>
      known.some((one) => one.code === code && one.subject === subject && one.state === state);
    return { node, findings: findings.filter((one) => always(node, one) || !isKnown(one)) };
  });
}

/** A host's probes last as long as its session, so each node gets one host. */
function examined(config: ClusterConfig, hostOf: (node: NodeConfig) => ExaminedHost): Examined {
  const hosts = new Map(config.nodes.map((node) => [node.name, hostOf(node)]));
  return { config, host: (name) => hosts.get(name)! };
}
