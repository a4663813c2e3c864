/** Continuing from one survivor when a majority of the members is lost for good. */
import { nodeNamed } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { formerNodes, type SurvivorState, whyFixedSize } from '../../api/config/membership.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { majorityOf } from '../../guest/protection.js';
import { openCluster, type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { releaseLock } from '../../hosts/vm-lock.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { falconCommand } from '../../lib/shell.js';
import { retireHost } from '../lifecycle/retire.js';
import { noteMembership } from './membership.js';
import { findAll, sayMoved } from '../moved.js';
import type { Confirm, Output } from '../output.js';
import { answered } from '../replicas.js';
import { waitForService } from '../lifecycle/waiting.js';

export interface RecoverParams {
  readonly from: string;
  readonly confirm: Confirm;
}

/** May be run again after an interruption. Returns the exit code. Errors: RECOVER_REFUSED, USAGE, HOST_UNREACHABLE, START_FAILED. */
export async function recoverCluster(
  directory: string,
  params: RecoverParams,
  output: Output,
): Promise<number> {
  const { from } = params;
  const listed = openCluster(directory);
  if (!nodeNamed(listed.config, from).vm)
    throw new FalconError('RECOVER_REFUSED', `${from} is a witness, and has no replica of the VM`);
  if (await listed.host(from).start()) output.out(`started ${from}`);
  const looked = await findAll(listed);
  sayMoved(looked, output);
  const { place, rows } = looked;
  const state = await place.host(from).ask('survivor');
  if (state.recovered) output.out(`${from} is the only member already`);
  else {
    refuseWhileAlive(place.config, rows);
    const lines = lossLines(place.config, await statusOf(place, from), state, rows);
    const about = JSON.stringify([
      state.guest,
      place.config.nodes.map(({ name }) => name),
      answered(rows).length,
    ]);
    params.confirm({ lines, wanted: from, about });
  }
  const timeoutMs = bounds.recoverMs + boundsOf(place).adminSlowMs;
  const membership = await place.host(from).ask('recover', {}, { timeoutMs });
  noteMembership(place.directory, membership);
  const after = openCluster(directory);
  for (const node of formerNodes(after.config)) {
    const row = rows.find((one) => one.node === node.name);
    const isAway = row !== undefined && 'error' in row && row.error.code === 'HOST_UNREACHABLE';
    if (isAway) output.say(`${node.name} is excluded, but could not be reached: keep its host switched off`);
    else await retireHost(after, node, output);
  }
  const code =
    after.config.output.whenUnprotected === 'hold' ? exitCodes.ok : await awaitService(after, output);
  output.out(`UNPROTECTED until members are added: ${falconCommand('member add', directory)}`);
  return code;
}

async function awaitService(place: OpenCluster, output: Output): Promise<number> {
  await releaseLock();
  const interrupt = new Interrupt();
  const { text, code } = await waitForService(place, interrupt, output).finally(() => interrupt.dispose());
  output.out(text);
  return code;
}

/** This machine may reach members that the survivor does not. */
function refuseWhileAlive({ nodes, membership }: ClusterConfig, rows: readonly StatusRow[]): void {
  const primary = answered(rows).find(({ lease }) => lease.held);
  if (primary !== undefined)
    throw new FalconError(
      'RECOVER_REFUSED',
      `${primary.node} is the primary of a majority; see falcon member replace`,
    );
  const voters = nodes.map(({ name }) => name).filter((name) => name !== membership?.learner);
  const voting = answered(rows).filter(({ node, recovering }) => voters.includes(node) && !recovering);
  if (voting.length < majorityOf(voters.length)) return;
  const names = voting.map(({ node }) => node).join(', ');
  throw new FalconError('RECOVER_REFUSED', `a majority still answers (${names}), and can elect a primary`);
}

function lossLines(
  config: ClusterConfig,
  survivor: ReplicaStatus,
  state: SurvivorState,
  rows: readonly StatusRow[],
): string[] {
  const { nodes, output, durability } = config;
  const { node } = survivor;
  const fixed = whyFixedSize(config);
  const others = nodes.map(({ name }) => name).filter((name) => name !== node);
  const running = answered(rows).filter((row) => row.node !== node);
  return [
    `${node} becomes the only member.${others.length === 0 ? '' : ` Removed for good: ${others.join(', ')}.`}`,
    ...stateLines(survivor, state),
    ...running.map(
      ({ node: other, lastOp, guest }) =>
        `${other} still answers, and will be stopped: its guest is ${guest.state}, its log ends at ${lastOp} (${node}: ${survivor.lastOp}).`,
    ),
    ...(output.whenUnprotected === 'hold' ? ['Output is held until a new member is in sync.'] : []),
    ...(durability === 'memory'
      ? [`With durability: memory, a crash of ${node} needs another recovery.`]
      : []),
    ...(fixed === null ? [] : [`No member can be added afterwards: ${fixed}.`]),
    'The removed hosts must stay off: if a majority of them runs again, it may serve a second instance of the VM.',
  ];
}

function stateLines({ node, disks }: ReplicaStatus, { guest, heardPrimaryAt }: SurvivorState): string[] {
  const since = disks?.levelAt == null ? 'an unknown time' : disks.levelAt;
  if (guest === 'in-sync')
    return [
      `The VM continues with the guest on ${node}, which was in sync when it lost contact${heardPrimaryAt === null ? '' : ` (last heartbeat received at ${heardPrimaryAt})`}.`,
      'MAY BE LOST: whatever the other members served after that.',
    ];
  if (guest === 'out-of-sync')
    return [
      `The VM continues with the guest on ${node}, which is out of sync.`,
      `MAY BE LOST: open connections, and acknowledged writes since ${since}.`,
    ];
  if (disks === null)
    return [`${node} has no guest, and the VM has no disks.`, 'LOST: all of its state. It boots empty.'];
  return [
    `${node} has no guest, so the VM boots from its disks.`,
    `LOST: its memory and open connections. MAY BE LOST: acknowledged writes since ${since}.`,
  ];
}
