/** The admin requests `member-add`, `member-remove`, `survivor` and `recover`. */
import { existsSync } from 'node:fs';

import { permitPath } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import {
  describeMember,
  type Membership,
  membershipOf,
  type SurvivorState,
  whyFixedSize,
  withMembership,
} from '../../api/config/membership.js';
import type { AdminHandlers } from '../../api/admin/server.js';
import { changed, isMade, type MemberChange, refusalOf } from '../../consensus/membership.js';
import { advanceRecovery, isRecovered, recoveryRefusal } from '../../engine/recovery.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import type { DataPlane } from '../../ports/data-plane.js';
import { demandDone } from '../state/cluster-record.js';
import type { MemberNames } from '../member-names.js';
import type { RunningConfig } from '../state/running-config.js';

export interface MemberPorts {
  readonly running: RunningConfig;
  readonly engine: ReplicaEngine;
  readonly names: MemberNames;
  readonly plane: DataPlane;
  /** Of this node. */
  readonly directory: string;
  now(): number;
}

export function memberHandlers(
  ports: MemberPorts,
): Pick<AdminHandlers, 'member-add' | 'member-remove' | 'survivor' | 'recover'> {
  return {
    'member-add': ({ node }) => addMember(ports, node),
    'member-remove': ({ node }) => removeMember(ports, node),
    survivor: () => survivorState(ports),
    recover: () => recover(ports),
  };
}

/** Admits the node as a learner. Errors: those of `change`. */
function addMember(ports: MemberPorts, node: NodeConfig): Promise<Membership> {
  const { current } = ports.running;
  const refusal = existsSync(permitPath(ports.directory))
    ? 'a fleet restarts this VM from shared storage; take it out first (falcon vm remove)'
    : whyFixedSize(current);
  if (refusal !== null) throw new FalconError('CHANGE_REFUSED', refusal);
  const known = current.nodes.find(({ name }) => name === node.name);
  if (known !== undefined && (known.address !== node.address || known.port !== node.port))
    throw new FalconError(
      'CHANGE_REFUSED',
      `${node.name} is a member already, at ${known.address}:${known.port}`,
    );
  return change(ports, { type: 'add', member: describeMember(node) });
}

/** Errors: those of `change`. */
function removeMember(ports: MemberPorts, name: string): Promise<Membership> {
  const { current } = ports.running;
  const rest = current.nodes.filter((node) => node.name !== name);
  const votes = rest.length < current.nodes.length && name !== current.membership?.learner;
  const refusal = whyFixedSize(current) ?? (votes ? whyTooFew(current, rest) : null);
  if (refusal !== null) throw new FalconError('CHANGE_REFUSED', refusal);
  return change(ports, { type: 'remove', name });
}

function whyTooFew(
  { durability, output, membership }: ClusterConfig,
  left: readonly NodeConfig[],
): string | null {
  const rest = left.filter(({ name }) => name !== membership?.learner);
  if (durability === 'memory' && rest.length === 1)
    return 'a single member needs durability: disk; change that first (falcon reload)';
  if (output.whenUnprotected === 'hold' && rest.filter(({ vm }) => vm).length < 2)
    return 'output.whenUnprotected: hold would hold all output without a backup; change that first (falcon reload)';
  return null;
}

/** Answers when a majority has stored it. Errors: NOT_PRIMARY, CHANGE_REFUSED, CONFIG_INVALID, LEADERSHIP_LOST. */
async function change({ running, engine }: MemberPorts, wanted: MemberChange): Promise<Membership> {
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  const before = engine.membership.current;
  // No member could store a membership that makes its configuration invalid.
  if (!isMade(before, wanted) && refusalOf(before, engine.primary!, wanted) === null)
    withMembership(running.current, changed(before, wanted, 0));
  const outcome = await engine.vm.admin.changeMembers(wanted);
  if (typeof outcome === 'object') throw new FalconError('CHANGE_REFUSED', outcome.refused);
  demandDone(outcome, 'CHANGE_REFUSED');
  return membershipOf(running.current);
}

/** Changes nothing. Errors: RECOVER_REFUSED. */
function survivorState(ports: MemberPorts): SurvivorState {
  const { engine, names } = ports;
  const refusal = recoveryRefusal(engine);
  if (refusal !== null) throw new FalconError('RECOVER_REFUSED', names.in(refusal));
  const { rank } = engine.vm.roster.survey().own;
  const { heard } = ports.plane.progress();
  return {
    recovered: isRecovered(engine),
    guest:
      rank === 'eligible' || rank === 'last-resort' ? 'in-sync' : rank === 'none' ? 'none' : 'out-of-sync',
    heardPrimaryAt: heard && new Date(Date.now() - (ports.now() - heard.at)).toISOString(),
  };
}

/** Errors: RECOVER_REFUSED, DAEMON_TIMEOUT. */
async function recover({ running, engine, names }: MemberPorts): Promise<Membership> {
  const done = (): boolean => {
    const step = advanceRecovery(engine);
    if (typeof step === 'object') throw new FalconError('RECOVER_REFUSED', names.in(step.refused));
    return step === 'done';
  };
  if (!(await waitUntil(done, { timeoutMs: bounds.recoverMs, everyMs: bounds.pollMs })))
    throw new FalconError('DAEMON_TIMEOUT', 'the VM has not continued yet; run the command again');
  return membershipOf(running.current);
}
