/** Adding a member to a running cluster. It joins as a learner, and the primary promotes it once it has the log. */
import { existsSync, mkdirSync } from 'node:fs';

import { realFileSystem } from '../../adapters/file-system.js';
import { createHardState, hardStatePath, readmittedState } from '../../adapters/hard-state.js';
import { nodeSchema } from '../../api/config/cluster-config.js';
import { nodeNamed, nodePaths } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { findDaemon, runHostScript } from '../../api/host/lifecycle.js';
import { usualStorage, withLearner, withMembership } from '../../api/config/membership.js';
import { parse } from '../../api/schema.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { deliver, handOver, surveyHost } from '../../hosts/delivery.js';
import { putStorageAside } from '../../hosts/storage.js';
import { hasMachines, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { confirmLock } from '../../hosts/vm-lock.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { repositoryRoot } from '../../lib/root.js';
import { rehearseMember } from '../check/rehearsal.js';
import { requirePassed, type Rehearsing } from '../check/verdict.js';
import { findReplacement, nodeNames } from '../create/machines.js';
import { placesOf } from '../observe/host-tolerance.js';
import { putAside } from '../lifecycle/retire.js';
import { changeMembers, noteMembership, runningPrimary, sayProtection } from './membership.js';
import { updateOwnConfig } from '../config-update.js';
import { findAll, learnConfig, sayMoved } from '../moved.js';
import { requireCurrentSecret } from '../lifecycle/secret.js';
import type { Output } from '../output.js';
import { fetchAll, fetchElected } from '../replicas.js';
import { waitForReplica } from '../lifecycle/waiting.js';

export interface AddParams extends Rehearsing {
  /** null: the machine's own name, or the first free one of h1, h2 and so on. */
  readonly node: string | null;
  /** The machine as `HOST[=ADDRESS]`; null: the cluster lives on this one. */
  readonly host: string | null;
  readonly witness: boolean;
}

/**
 * Returns when the member votes and its guest is ready. May be run again after an interruption.
 * Errors: CHANGE_REFUSED, USAGE, CLUSTER_EXISTS, CPU_MISMATCH, HOST_UNREACHABLE, START_FAILED, INTERRUPTED.
 */
export async function addMember(
  directory: string,
  params: AddParams,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  const looked = await findAll(openCluster(directory));
  sayMoved(looked, output);
  const primary = runningPrimary(looked.place, await fetchElected(looked.place));
  await requireCurrentSecret(looked.place, primary.node);
  const known = await learnConfig(looked.place, primary.node, output);
  const admitted = resumed(known, params);
  const node = admitted ?? (await newNode(looked.place, known, primary, params));
  if (admitted === undefined) {
    const reports = await rehearseMember(
      looked.place,
      withLearner(known, node),
      node.name,
      primary.cpu ?? null,
    );
    requirePassed(reports, { ...params, refusal: 'CHANGE_REFUSED' }, output);
  }
  interrupt.check();
  if (params.check === true) {
    output.out(`${node.name} ${admitted === undefined ? 'can be added' : 'is admitted already'}`);
    return exitCodes.ok;
  }
  await confirmLock();
  if (admitted === undefined) putAside(looked.place.directory, node.name);
  if (admitted === undefined && node.ssh === null) putStorageAside(looked.place, node);
  const membership = await changeMembers(looked.place, 'member-add', { node }, output);
  if (hasMachines(looked.place)) await updateOwnConfig(directory, () => withMembership(known, membership));
  else noteMembership(looked.place.directory, membership);
  const place = openCluster(directory);
  const member = nodeNamed(place.config, node.name);
  if (place.config.membership?.learner === node.name) {
    output.out(`${node.name} is admitted as a learner`);
    await prepareHost(place, member, primary.view);
  }
  await place.host(node.name).start();
  const { code, text } = await waitForReplica(place, member, interrupt, output);
  const joined = await findAll(place);
  output.out(code === 0 ? `${node.name} is a voting member` : text);
  await sayProtection(joined.place, output);
  if (known.vm.kind === 'qemu' && known.output.release === 'immediate' && node.vm)
    output.say(
      'output.release is immediate, so a failover can lose output: set it to compared, and run falcon down, reload and up',
    );
  return code;
}

/** The member that an earlier run has admitted. */
function resumed({ nodes, membership }: ClusterConfig, { node, host }: AddParams): NodeConfig | undefined {
  const ssh = host?.split('=')[0] ?? null;
  const name = node ?? (ssh === null ? membership?.learner : null) ?? null;
  const found = nodes.find((one) => (name === null ? ssh !== null && one.ssh === ssh : one.name === name));
  if (found !== undefined && ssh !== null && found.ssh !== ssh)
    throw new FalconError('USAGE', `${found.name} is a member already; falcon member replace moves it`);
  return found;
}

/** It gets the primary's bridges and RDMA port. */
async function newNode(
  place: OpenCluster,
  known: ClusterConfig,
  primary: ReplicaStatus,
  { node, host, witness }: AddParams,
): Promise<NodeConfig> {
  const model = nodeNamed(known, primary.node);
  if ((model.ssh === null) !== (host === null))
    throw new FalconError(
      'USAGE',
      host === null ? '--host is missing' : '--host is for clusters that were made with it',
    );
  if (known.vm.kind === 'qemu' && !witness && host === null && model.netns === null)
    throw new FalconError('USAGE', 'a second replica on this host would share the tap of the first');
  if (primary.shape?.pending)
    throw new FalconError(
      'CHANGE_REFUSED',
      'a change of the hardware is pending: reboot the VM, or run falcon set --cancel',
    );
  const name = node ?? freeName(known, host);
  const ofServer = witness ? { bridges: [] } : { bridges: model.bridges, ...usualStorage(known) };
  const common = { name, vm: !witness, rdma: model.rdma, ...ofServer };
  const where =
    host === null
      ? localPlace(known, model, name)
      : await findReplacement(known, { ...model, ...common }, host, placesOf(await fetchAll(place)));
  const made = parse(nodeSchema, { ...common, ...where }, 'node');
  if (findDaemon(place.directory, name) !== null)
    throw new FalconError('ALREADY_RUNNING', `a former ${name} still runs: falcon member remove stops it`);
  return made;
}

function freeName({ nodes }: ClusterConfig, host: string | null): string {
  const isFree = (name: string): boolean => !nodes.some((node) => node.name === name);
  const [own] = host === null ? [] : nodeNames([host.split('=')[0]!]);
  return own !== undefined && isFree(own) ? own : `h${firstNumber(1, (number) => isFree(`h${number}`))}`;
}

/** Another network namespace, or another port of the same address. Errors: USAGE. */
function localPlace({ nodes, cluster }: ClusterConfig, model: NodeConfig, name: string): object {
  if (model.netns !== null) {
    const network = model.address.replace(/\d+$/, '');
    const last = firstNumber(1, (number) => !nodes.some(({ address }) => address === `${network}${number}`));
    const fallbacks = model.fallbacks?.map((one) => one.replace(/\d+$/, String(last)));
    return {
      address: `${network}${last}`,
      fallbacks,
      port: model.port,
      netns: `falcon-${cluster.slice(-8)}-${name}`,
    };
  }
  if (nodes.some(({ address }) => address !== model.address))
    throw new FalconError('USAGE', 'the members are on several machines: set nodes[].ssh, then pass --host');
  const lowest = Math.min(...nodes.map(({ port }) => port));
  return {
    address: model.address,
    port: firstNumber(lowest, (port) => !nodes.some((node) => node.port === port)),
  };
}

function firstNumber(from: number, fits: (number: number) => boolean): number {
  let number = from;
  while (!fits(number)) number++;
  return number;
}

/** What an earlier run has prepared is kept. */
async function prepareHost(place: OpenCluster, node: NodeConfig, view: number): Promise<void> {
  const { directory, config } = place;
  const paths = nodePaths(directory, node.name);
  if (node.ssh !== null && (await surveyHost(node.ssh)).clusters.includes(config.cluster)) return;
  if (!existsSync(hardStatePath(paths.directory))) {
    mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
    createHardState(
      realFileSystem,
      paths.directory,
      { cluster: config.cluster, node: node.name },
      readmittedState(view),
    );
  }
  if (node.netns !== null) await runHostScript(repositoryRoot, 'add', directory, node.name);
  await deliver(place, [node]);
  await handOver(place, [node]);
}
