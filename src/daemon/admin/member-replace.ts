/** The admin request `member`: another host takes a member's place, through the log. */
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import { replacedConfig } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { nodesById } from '../../api/config/membership.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import type { MemberHost } from '../../guest/record.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { demandDone } from '../state/cluster-record.js';
import type { RunningConfig } from '../state/running-config.js';

export interface ReplacePorts {
  readonly running: RunningConfig;
  readonly node: NodeConfig;
  readonly engine: ReplicaEngine;
}

/** Errors: USAGE, MEMBER_REFUSED, LEADERSHIP_LOST. */
export async function replaceMember(
  ports: ReplacePorts,
  params: AdminParams<'member'>,
): Promise<AdminResult<'member'>> {
  const { running, engine } = ports;
  const { node: name, address, fallbacks, port, incarnation, ssh } = params;
  if (name === ports.node.name) throw new FalconError('MEMBER_REFUSED', `${name} runs`);
  // The lost member's report counts until that change is complete.
  if (engine.safety.state.next !== null)
    throw new FalconError('MEMBER_REFUSED', 'safety settings are being changed; try again in some seconds');
  const place = { address, incarnation, ssh, ...(fallbacks && { fallbacks }) };
  const nodes = nodesById(
    replacedConfig(running.current, name, port === undefined ? place : { ...place, port }),
  );
  const node = nodes.findIndex((candidate) => candidate?.name === name);
  const host: MemberHost = { ...place, node, port: nodes[node]!.port };
  await (engine.role === 'primary' ? commit(engine, name, host) : learn(ports, host));
  return { node: name, incarnation };
}

async function commit(engine: ReplicaEngine, name: string, host: MemberHost): Promise<void> {
  const { roster, record, admin } = engine.vm;
  if (!(await soon(() => !roster.isReachable(host.node))))
    throw new FalconError(
      'MEMBER_REFUSED',
      `${name} is still connected to the primary: stop it first, or pass --stop`,
    );
  if (!(await soon(() => admin.isReplaceable(host.node))))
    throw new FalconError(
      'MEMBER_REFUSED',
      'too few of the other members have recorded whose disks are the newest; try again in some seconds',
    );
  demandDone(await record.commit({ hosts: [host] }, engine.core.status.view), 'MEMBER_REFUSED');
}

async function learn(ports: ReplacePorts, host: MemberHost): Promise<void> {
  const { engine, running } = ports;
  const incarnation = (): number => nodesById(running.current)[host.node]?.incarnation ?? 0;
  const isStored = (): boolean => incarnation() >= host.incarnation;
  const isLogged = (): boolean =>
    engine.vm.record.current.hosts.some(
      (one) => one.node === host.node && one.incarnation >= host.incarnation,
    );
  if (!(await soon(() => isStored() || isLogged())))
    throw new FalconError('MEMBER_REFUSED', 'the log has no such replacement: ask the primary first');
  if (!(await waitUntil(isStored, { timeoutMs: bounds.recordChangeMs, everyMs: bounds.pollMs })))
    throw new FalconError('MEMBER_REFUSED', 'the replacement is not stored here yet; run the command again');
}

/** Within twice the time that a host takes to count as silent. */
function soon(holds: () => boolean): Promise<boolean> {
  const timeoutMs = 2 * bounds.silentReports * bounds.guestReportMs;
  return waitUntil(() => Promise.resolve(holds()), { timeoutMs, everyMs: bounds.pollMs });
}
