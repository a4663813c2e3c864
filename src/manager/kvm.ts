/**
 * Real hosts, over ssh. A host is healthy if `falcon-host` answers there, and active if its neighbours
 * observe it. `falcon-host` moves a VM's members, on a host that has the VM.
 */
import { parseConfig } from '../api/config/config.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import type { Activity, HostRecord, VmAction, VmPlace, VmRecord } from '../fleet/types.js';
import type { HostInput } from '../hosts/host-requests.js';
import { relocate } from '../hosts/relocation.js';
import { HostSession } from '../hosts/session.js';
import { sshPort } from '../hosts/ssh.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { onExit } from '../lib/on-exit.js';
import { speaksForAll, stateOf } from './member-state.js';
import {
  type HostProvider,
  type Hosts,
  NotStartedError,
  type SeenMember,
  UncertainError,
  type VmProvider,
} from './providers.js';

/**
 * A session is reopened after this many timeouts, since the host may have rebooted. One that has not answered
 * yet may still be starting, which takes a busy host longer than several checks.
 */
const silencesMax = 3;
const silencesAtStartMax = 15;

export class KvmHosts implements HostProvider, VmProvider {
  private readonly sessions = new Map<string, HostSession>();
  private readonly silences = new Map<string, number>();
  private readonly manager: string;

  /** `manager`: the name of its cluster, from which orders come. */
  constructor(manager: string) {
    this.manager = manager;
  }

  async health({ reach }: HostRecord, signal: AbortSignal): Promise<string | null> {
    const late = (): void => this.noteSilence(reach);
    signal.addEventListener('abort', late, { once: true });
    using _ = onExit(() => signal.removeEventListener('abort', late));
    const { boot } = await this.session(reach).request('health', {}, bounds.adminRequestMs);
    this.silences.delete(reach);
    return boot;
  }

  async activity({ address, reach }: HostRecord, neighbour: HostRecord): Promise<Activity> {
    return await this.session(neighbour.reach).request(
      'activity',
      { address, port: await sshPort(reach) },
      bounds.adminSlowMs,
    );
  }

  async look(vm: VmRecord, hosts: Hosts): Promise<readonly SeenMember[]> {
    const ask = async ({ node, host }: VmPlace): Promise<ReplicaStatus | null> => {
      const record = hosts.named(host);
      if (record?.healthy !== true) return null;
      const timeoutMs = bounds.adminRequestMs;
      const params = { cluster: vm.cluster, node, method: 'status', params: {}, timeoutMs };
      return (await this.session(record.reach)
        .request('ask', params, timeoutMs)
        .catch(() => null)) as ReplicaStatus | null;
    };
    // Who serves knows how the others are.
    const known = vm.members.find(({ state }) => state === 'serves');
    const served = known === undefined ? null : await ask(known);
    const statuses =
      served !== null && speaksForAll(served)
        ? vm.members.map((member) => (member === known ? served : null))
        : await Promise.all(vm.members.map(ask));
    const leaders = statuses.filter((one) => one !== null).filter(speaksForAll);
    const primary = leaders.sort((a, b) => b.view - a.view)[0] ?? null;
    return vm.members.map(({ node, host }, i) => {
      // A move that was aborted may have been done after all.
      const address = primary?.peers.find(({ name }) => name === node)?.address ?? '';
      return {
        node,
        host: hosts.at(address)?.name ?? host,
        state: stateOf(node, statuses[i] ?? null, primary),
      };
    });
  }

  async move(vm: VmRecord, action: VmAction, hosts: Hosts, signal: AbortSignal): Promise<void> {
    const { kind, node, to } = action;
    const token = { manager: this.manager, ...action.token };
    const target = hosts.named(to);
    if (target === null) throw new Error(`there is no host ${to}`);
    if (kind === 'restart') return this.restart(vm, action, target, signal);
    const helper = vm.members.find((member) => member.node !== node && member.state !== 'away');
    const from = hosts.named(helper?.host ?? '');
    if (from === null || helper === undefined) throw new Error('no host has the VM');
    const asked = { cluster: vm.cluster, node: helper.node };
    const config = await this.session(from.reach).request('config', asked, bounds.adminSlowMs);
    signal.throwIfAborted();
    // Its initial sync is tracked once it has started. The previous primary may have completed this step, or
    // half of it: the other members know the new host, but nothing is there.
    const { nodes } = parseConfig(config);
    const isKnown = nodes.some(({ name, address }) => name === node && address === target.address);
    const isThere = isKnown && (await this.hasPart(target, vm.cluster));
    const { cluster } = vm;
    // It may have had the VM before.
    if (!isThere)
      await this.session(target.reach).request('retire', { cluster, config, token }, bounds.hostStopMs);
    const host = isThere ? null : `${target.reach}=${target.address}`;
    await moveMember(from.reach, { cluster, node, host, stop: kind === 'move', token }, signal);
  }

  /** Of the run of the target in which it was found well, and of no later one. */
  private async restart(
    { cluster, home, members }: VmRecord,
    { node, to, token: entry }: VmAction,
    target: HostRecord,
    signal: AbortSignal,
  ): Promise<void> {
    if (home === null) throw new Error('no other host can start it');
    if (members[0]?.host !== to) {
      const isThere = await this.hasPart(target, cluster);
      signal.throwIfAborted();
      if (!isThere)
        await relocate(parseConfig(JSON.parse(home)), { ssh: target.reach, address: target.address });
    }
    signal.throwIfAborted();
    const token = { manager: this.manager, ...entry };
    try {
      await this.session(target.reach).request(
        'start-alone',
        { cluster, node, token, boot: target.boot },
        bounds.hostStartMs,
      );
    } catch (error) {
      const { code, message } = asFalconError(error);
      if (code === 'NOT_STARTED') throw new NotStartedError(message, { cause: error });
      throw new UncertainError(message, { cause: error });
    }
  }

  private async hasPart({ reach }: HostRecord, cluster: string): Promise<boolean> {
    const there = await this.session(reach).request('clusters', {}, bounds.adminRequestMs);
    return there.includes(cluster);
  }

  close(): void {
    for (const session of this.sessions.values()) session.close();
    this.sessions.clear();
  }

  private session(reach: string): HostSession {
    const known = this.sessions.get(reach) ?? new HostSession(reach);
    this.sessions.set(reach, known);
    return known;
  }

  private noteSilence(reach: string): void {
    const silences = (this.silences.get(reach) ?? 0) + 1;
    this.silences.set(reach, silences);
    const session = this.session(reach);
    if (silences < (session.hasAnswered ? silencesMax : silencesAtStartMax)) return;
    this.silences.delete(reach);
    session.close();
  }
}

/** In a session of its own, because the operation puts the VM's timeouts in force for its whole process. */
export async function moveMember(
  reach: string,
  order: HostInput<'move-member'>,
  signal: AbortSignal,
): Promise<void> {
  if (signal.aborted) throw new FalconError('LEADERSHIP_LOST', 'nothing is done any more');
  using session = new HostSession(reach);
  await session.request('move-member', order, bounds.adminDisksMs, signal);
}
