/** A member of a fleet's manager: the log of this replica, its lease and its admin interface, joined to src/manager. */
import type { Logger } from 'pino';

import type { NativeReplica } from '../adapters/addon/native.js';
import type { AdminParams } from '../api/admin/admin-requests.js';
import { type Cluster, nodePaths } from '../api/directory/cluster.js';
import type { NodeConfig } from '../api/config/config.js';
import type { FleetEvent, FleetStatus } from '../api/admin/fleet.js';
import type { AdminHandlers } from '../api/admin/server.js';
import type { ReplicaEngine } from '../engine/replica.js';
import type { LogReader } from '../engine/types.js';
import { outlook } from '../fleet/outlook.js';
import { isUsable, placeVm } from '../fleet/placement.js';
import { demandText, fits, freeMiB, roomsOf } from '../fleet/room.js';
import type { FleetState } from '../fleet/state.js';
import type { HostRecord, HostSpec } from '../fleet/types.js';
import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { retrying } from '../manager/bmc-retry.js';
import { controlOf } from '../manager/controls.js';
import type { LogEntry } from '../manager/fleet-log.js';
import { KvmHosts } from '../manager/kvm.js';
import { Manager } from '../manager/manager.js';
import { checkedHost, orderOf } from '../manager/order.js';
import { simulatedHosts, simulatedVms } from '../manager/simulator.js';
import { type DataPlane, entryKinds, type PlaneEvent } from '../ports/data-plane.js';
import { nodeFile } from '../state/node-files.js';
import { decodeEntry } from '../wire/entry.js';
import { Journal } from './observe/journal.js';

export interface FleetPorts {
  readonly replica: NativeReplica;
  readonly logger: Logger;
}

export class FleetMember implements LogReader {
  readonly handlers: AdminHandlers;
  private readonly manager: Manager;
  private readonly journal: Journal<FleetEvent>;
  private readonly kvm: KvmHosts;
  private readonly secret: Uint8Array;
  private engine: ReplicaEngine | null = null;
  private plane: DataPlane | null = null;
  private now: () => number = () => 0;
  private timer: NodeJS.Timeout | null = null;

  constructor(cluster: Cluster, node: NodeConfig, { replica, logger }: FleetPorts) {
    this.secret = cluster.secret;
    this.kvm = new KvmHosts(cluster.config.cluster);
    this.journal = new Journal(nodeFile(nodePaths(cluster.directory, node.name).directory, 'fleetEvents'));
    const lastOp = this.journal.read().at(-1)?.op ?? 0;
    this.manager = new Manager(entriesOf(replica), replica.recovered().firstOp === 1, {
      now: () => this.now(),
      leads: () => this.leads(),
      propose: (payload) => this.plane?.propose(entryKinds.command, payload),
      tell: (note, token, at) => {
        // Entries that were in the log at the start have been journaled already.
        if (token.op > lastOp) this.journal.write({ at: new Date(at).toISOString(), ...note, ...token });
      },
      log: (level, text) => logger[level](text),
      hosts: { kvm: this.kvm, simulator: simulatedHosts },
      vms: { kvm: this.kvm, simulator: simulatedVms },
      controlOf: (host) => controlOf(cluster.secret, host),
    });
    this.handlers = {
      fleet: (params) => this.tell(params),
      'fleet-order': async ({ id, order }) => {
        const given = orderOf(order, cluster.secret);
        const refusal = await this.manager.order(given, id);
        if (refusal !== null) throw new FalconError('CHANGE_REFUSED', refusal);
        return {};
      },
      'fleet-events': ({ about }) => this.journal.read(({ name }) => about === null || name === about),
    };
  }

  /** From now on it takes part. */
  start(engine: ReplicaEngine, plane: DataPlane, now: () => number): void {
    this.engine = engine;
    this.plane = plane;
    this.now = now;
    this.timer = setInterval(() => this.manager.tick(), bounds.fleetTickMs);
  }

  stop(): void {
    if (this.timer !== null) clearInterval(this.timer);
    this.manager.stop();
    this.kvm.close();
    void this.journal.close();
  }

  committed({ view, op, kind, payload }: Extract<PlaneEvent, { type: 'control' }>): void {
    this.manager.log.committed({ view, op, payload, command: kind === entryKinds.command });
  }

  /** null: this member does not manage the fleet now. */
  get managed(): FleetState | null {
    return this.leads() === null ? null : (this.manager.log.fleet?.state ?? null);
  }

  onEntriesSkipped(): void {
    this.manager.log.passedOver();
  }

  /** The gate is open only under the lease, which fences actions on the fleet as it does a VM's output. */
  private leads(): number | null {
    const { engine, plane } = this;
    if (engine?.role !== 'primary' || plane === null || !engine.serves) return null;
    const { leaseEndsAt } = plane.progress();
    return leaseEndsAt !== null && leaseEndsAt > this.now() ? engine.core.status.view : null;
  }

  /** With `place`: hosts for a VM that is to be made. Errors: NOT_PRIMARY, CHANGE_REFUSED. */
  private async tell({
    power,
    place: wish,
  }: AdminParams<'fleet'>): Promise<FleetStatus | readonly string[] | string> {
    const { fleet } = this.manager.log;
    if (fleet === null || this.leads() === null)
      throw new FalconError('NOT_PRIMARY', 'this member does not manage the fleet now');
    if (power !== undefined) return await this.tryPower(checkedHost(power, this.secret));
    if (wish === undefined) return { ...statusOf(fleet.state, this.manager.time), countsNeeds: true };
    const { replicas, except } = wish;
    const hosts = placeVm(fleet.state, wish, replicas, except);
    if (hosts !== null) return hosts;
    const rooms = roomsOf(fleet.state);
    const fit = fleet.state.hosts.filter((host) => isUsable(host) && fits(rooms.get(host.name)!, wish));
    const names = fit.length === 0 ? 'none' : fit.map(({ name }) => name).join(', ');
    throw new FalconError(
      'CHANGE_REFUSED',
      `not enough hosts are healthy and have ${demandText(wish)}: ${replicas} are needed, and there are ${names}`,
    );
  }

  /** Queries the BMC of a host that is about to be added. Errors: CHANGE_REFUSED if it does not answer. */
  private async tryPower(host: HostSpec): Promise<string> {
    const refuse = (why: string): never => {
      throw new FalconError('CHANGE_REFUSED', `its BMC does not respond: ${why}`);
    };
    const limit = AbortSignal.timeout(bounds.powerTryMs);
    const control = controlOf(this.secret, host as HostRecord);
    const says = await retrying(() => control.status(limit), limit, bounds.powerTryAttempts).catch(
      (error: unknown) => refuse(messageOf(error)),
    );
    return says === 'unknown' ? refuse('it does not report whether the host is on') : says;
  }
}

function entriesOf(replica: NativeReplica): LogEntry[] {
  const { firstOp, lastOp } = replica.recovered();
  const found: LogEntry[] = [];
  for (let next = firstOp; next <= lastOp;) {
    let rest = replica.readLog(next);
    if (rest.length === 0) break;
    while (rest.length > 0) {
      const entry = decodeEntry(rest);
      if (entry === null) throw new FalconError('WAL_READ', `entry ${next} of the log`);
      const { view, op, kind, payload, bytes } = entry;
      found.push({ view, op, command: kind === 'command', payload });
      next = op + 1;
      rest = rest.subarray(bytes);
    }
  }
  return found;
}

function statusOf(state: FleetState, now: number): FleetStatus {
  const rooms = roomsOf(state);
  return {
    hosts: state.hosts.map((host) => {
      const { name, zone, cluster, rack, provider, reach, address, power, memoryMiB, capacity } = host;
      const room = rooms.get(name)!;
      return {
        ...{ name, zone, cluster, rack, provider, reach, address, power, memoryMiB },
        ...{ state: host.state, why: host.why, healthy: host.healthy, maintained: host.maintained },
        forMs: Math.round(now - host.since),
        next: outlook(state, host, now),
        roomMiB: freeMiB(room),
        ...(capacity && { capacity, room: { vcpus: room.vcpus, diskMiB: room.diskMiB } }),
        vms: state.vms.filter((vm) => vm.members.some((member) => member.host === name)).map((vm) => vm.name),
      };
    }),
    vms: state.vms.map(({ name, cluster, memoryMiB, members, action, lacks }) => ({
      ...{ name, cluster, memoryMiB, lacks },
      members: members.map(({ node, host, state: is, since }) => ({
        ...{ node, host, state: is },
        forMs: Math.round(now - since),
      })),
      moving: action === null ? null : { node: action.node, host: action.to, from: action.from },
    })),
    switches: state.data.switches,
    settings: state.data.settings,
  };
}
