/** Who the members are and where, as this replica knows it now. It keeps the stored membership, falcon.json and the bootstrap in line. */
import type { Bootstrap, BootstrapMember } from '../../adapters/control/bootstrap.js';
import type { Cluster } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { FormerNode } from '../../api/config/membership-config.js';
import { idOf, membershipOf, nodesById, withMembership } from '../../api/config/membership.js';
import { placementOfDisks } from '../../api/directory/disk-placement.js';
import type { SharedMembership } from '../../engine/members/shared-membership.js';
import type { ClusterRecord } from '../../guest/record.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import type { Membership } from '../../wire/membership.js';
import { withRecord } from './cluster-record.js';
import type { Memory } from './remembered.js';
import type { RunningConfig } from './running-config.js';

export interface MembersPorts {
  readonly running: RunningConfig;
  readonly memory: Memory;
  /** null: it has not started yet. */
  bootstrap(): Bootstrap | null;
  record(): ClusterRecord;
  /** The replica must stop. */
  end(error: FalconError): void;
  warn(text: string): void;
}

export class Members {
  /** By id, changed in place. A removed member keeps its name here until another one gets its id. */
  readonly names: string[] = [];
  readonly self: BootstrapMember;
  private readonly ports: MembersPorts;
  private places: readonly BootstrapMember[] = [];

  constructor(node: NodeConfig, ports: MembersPorts) {
    this.ports = ports;
    this.self = placeOf(node, idOf(ports.running.current, node.name));
    this.refresh();
  }

  get all(): readonly BootstrapMember[] {
    return this.places;
  }

  /** With the hosts that have replaced others since the last change. null: there has been no change. */
  get offered(): Membership | null {
    const { current } = this.ports.running;
    return current.membership === undefined ? null : membershipOf(current);
  }

  /** After a recovery a majority of the former members could elect a primary of its own. */
  get excluded(): readonly FormerNode[] {
    const { recoveries = 0, former = [] } = this.ports.running.current.membership ?? {};
    return recoveries > 0 ? former : [];
  }

  /** Shuts the member's earlier host out, for good. Errors: MEMBER_REPLACED if that is this one, those of the file system. */
  async replaced(member: BootstrapMember): Promise<void> {
    const known = this.places.find(({ index }) => index === member.index);
    if (known === undefined || member.incarnation <= known.incarnation) return;
    if (known.index === this.self.index) {
      // Not stored: after a restart this host would pass for its successor.
      const error = new FalconError('MEMBER_REPLACED', `${known.name} is at ${member.address} now`);
      this.ports.end(error);
      throw error;
    }
    await this.remember(member);
    this.ports.bootstrap()?.replace(member);
  }

  /** Resolves when the member's new host is on disk. */
  async remember(member: BootstrapMember): Promise<void> {
    await this.ports.memory.learn(member.name, member);
    this.refresh();
  }

  /** The member has answered at that address. */
  dialled(member: BootstrapMember): void {
    this.ports.memory.noteMet(member.name, member).catch((error: unknown) => {
      this.ports.warn(`the address of ${member.name} cannot be stored: ${messageOf(error)}`);
    });
  }

  /** After a change of the running configuration. */
  follow(): void {
    this.refresh();
    this.ports.bootstrap()?.setMembers(this.places);
  }

  /**
   * Takes the members' addresses and the places of their disks from `config`. Its own preferred address and its own disks
   * change with a restart. Errors: START_FAILED.
   */
  async readdress({ nodes, vm }: ClusterConfig): Promise<void> {
    const namesOf = (one: ClusterConfig['vm']): string =>
      one.kind === 'qemu' ? one.disks.map(({ name }) => name).join() : '';
    const hasSameDisks = namesOf(vm) === namesOf(this.ports.running.current.vm);
    const moved = (node: NodeConfig): NodeConfig => {
      const there = nodes.find(
        ({ name, incarnation }) => name === node.name && incarnation === node.incarnation,
      );
      if (there === undefined) return node;
      const source = node.name === this.self.name ? node : there;
      const { address, port } = source;
      const fallbacks = there.fallbacks?.filter((one) => one !== address);
      return { ...node, address, port, fallbacks, ...(hasSameDisks && placementOfDisks(source)) };
    };
    const own = this.ports.running.current.nodes.find(({ name }) => name === this.self.name);
    await this.ports.bootstrap()?.listenOn((own && moved(own).fallbacks) ?? []);
    await this.ports.running.follow((config) => ({ ...config, nodes: config.nodes.map(moved) }));
    this.follow();
  }

  /** Errors: CONFIG_INVALID, those of the file system. */
  async keep(membership: Membership): Promise<void> {
    const { running, memory } = this.ports;
    const change = (config: ClusterConfig): ClusterConfig =>
      withRecord(withMembership(config, membership), this.ports.record());
    // What the next start would refuse is not stored.
    const { nodes } = change(running.current);
    for (const node of nodes) {
      const known = this.places.find(({ name }) => name === node.name);
      if (known !== undefined && known.index !== this.self.index && known.incarnation < node.incarnation)
        await memory.learn(node.name, node);
    }
    await memory.keepMembership(membership);
    try {
      await running.change(change);
    } catch (error) {
      this.ports.warn(
        `falcon.json is not updated, and the stored membership overrides it: ${messageOf(error)}`,
      );
    }
    this.follow();
  }

  /** A peer has `theirs`. If the VM was recovered without this host, it must not serve a second instance, now or after a restart. */
  async met(theirs: Membership, own: SharedMembership): Promise<void> {
    if (theirs.recoveries <= own.current.recoveries) {
      own.learn(theirs);
      return own.idle();
    }
    const names = theirs.members.map(({ name }) => name).join(', ');
    // The replica stops at once, and its process ends after the write.
    this.ports.end(new FalconError('MEMBER_REMOVED', `the VM was recovered, and continues on ${names}`));
    try {
      await this.ports.memory.retire();
    } catch (error) {
      this.ports.warn(`it cannot be stored that this host was removed: ${messageOf(error)}`);
    }
  }

  private refresh(): void {
    const { running, memory } = this.ports;
    this.places = nodesById(running.current).flatMap((node, id) => {
      if (node === undefined) return [];
      this.names[id] = node.name;
      if (id === this.self.index) return { ...this.self, fallbacks: node.fallbacks };
      const newest = memory.newest(node.name, placeOf(node, id));
      // The fallbacks of a new host come with the cluster record.
      return newest.incarnation === node.incarnation ? newest : { ...newest, fallbacks: [] };
    });
  }
}

/** `started` with the members that it has at each moment. Its other settings stay those of the start. */
export function withCurrentMembers(started: Cluster, running: RunningConfig): Cluster {
  return {
    ...started,
    get config() {
      const { nodes, membership } = running.current;
      return { ...started.config, nodes, membership };
    },
  };
}

function placeOf(
  { name, address, fallbacks, port, incarnation, vm }: NodeConfig,
  index: number,
): BootstrapMember {
  return { index, name, address, fallbacks, port, incarnation, isWitness: !vm };
}
