/**
 * What the daemons of a VM do together, as far as commands can see it: elections, failovers, resyncs and boots. A client writes
 * whenever the VM serves. It is a model, and has no faults of its own: the simulator in test/sim runs the real engine.
 */
import type { ClusterConfig } from '../../../src/api/config/config.js';
import { membershipOf, withMembership } from '../../../src/api/config/membership.js';
import { writeConfig } from '../../../src/api/directory/cluster.js';
import { shapeOf, withShape, type Shape } from '../../../src/api/directory/vm-shape.js';
import type { DesiredState, HaltCause, MemberVerdict, Verdict } from '../../../src/guest/verdict.js';
import { monotonicMs } from '../../../src/lib/time.js';
import type { Machine } from './machine.js';

const tickMs = 100;
const electionMs = 400;
const syncMs = 600;

export interface Boot {
  /** The last write that its disks had, and the last that was acknowledged before it. */
  readonly from: number;
  readonly acknowledged: number;
}

export class Engine {
  /** As the log has it. The hosts' files follow while their daemons run. */
  config: ClusterConfig;
  primary: Machine | null = null;
  view = 1;
  desired: DesiredState = 'running';
  lastHalt: HaltCause | null = null;
  pendingShape: Shape | null = null;
  readonly earlierShapes: string[] = [];
  /** How long the guest needs to shut down. */
  shutdownMs = 700;
  acknowledged = 0;
  readonly boots: Boot[] = [];
  /** Each time that the VM's memory was lost without the guest's own shutdown, with the cause. */
  readonly cuts: string[] = [];
  /** The disks that the next boot must use. They have all acknowledged writes, unless an operator has chosen others. */
  newest = 0;
  readonly machines: readonly Machine[];
  private readonly changes: ((machine: Machine) => ClusterConfig)[] = [];
  private shutdown: { readonly offAt: number; readonly cutAt: number } | null = null;
  private leaderlessSince = 0;
  private writes = 0;

  constructor(config: ClusterConfig, machines: readonly Machine[]) {
    this.config = config;
    this.machines = machines;
    setInterval(() => this.tick(), tickMs);
  }

  get members(): Machine[] {
    return this.config.nodes.map(({ address }) => this.machines.find((one) => one.address === address)!);
  }

  get running(): Machine[] {
    return this.members.filter(({ hasDaemon }) => hasDaemon);
  }

  get committedChanges(): number {
    return this.changes.length;
  }

  nameOf(machine: Machine): string {
    return this.config.nodes.find(({ address }) => address === machine.address)!.name;
  }

  commit(change: (config: ClusterConfig, directory: string) => ClusterConfig): void {
    this.config = change(this.config, '/var/lib/falcon/shop');
    this.changes.push(({ place }) => change(place.config, place.directory));
    this.follow();
  }

  applyShape(shape: Shape, replaced: string): void {
    this.earlierShapes.push(replaced);
    this.commit((config, directory) => withShape({ config, directory }, shape));
  }

  /** Presses the power button. */
  shutDown(graceMs: number): void {
    this.shutdown = {
      offAt: this.shutdown?.offAt ?? monotonicMs() + this.shutdownMs,
      cutAt: monotonicMs() + graceMs,
    };
  }

  cancelShutdown(): void {
    this.shutdown = null;
  }

  halt(cause: HaltCause): void {
    if (cause !== 'poweroff' && this.holders.length > 0) this.cuts.push(cause);
    for (const machine of this.members) if (machine.guest !== 'frozen') machine.guest = null;
    [this.lastHalt, this.shutdown] = [cause, null];
  }

  endGuest(machine: Machine, cause: string): void {
    if (this.holders.length === 1 && this.holders[0] === machine)
      this.cuts.push(`${cause} of ${machine.name}`);
    machine.guest = null;
  }

  /** The members whose guests have the VM's memory. */
  get holders(): Machine[] {
    return this.members.filter(({ guest }) => guest === 'serves' || guest === 'in-sync');
  }

  /** The members without which the VM cannot continue, and whose daemons do not run. */
  get awaited(): Machine[] {
    const candidates =
      this.holders.length > 0 ? this.holders : this.members.filter((one) => this.isBootable(one));
    if (candidates.some(({ hasDaemon }) => hasDaemon)) return [];
    return candidates.length > 0 ? candidates : this.members.filter(({ hasDaemon }) => !hasDaemon);
  }

  verdict(): Verdict<string> {
    const voters = this.running.filter((one) => this.nameOf(one) !== this.config.membership?.learner);
    const spareVotes = voters.length - this.majority;
    const members = this.members.map((machine, at): MemberVerdict<string> => {
      const votes = voters.includes(machine);
      const isLast =
        this.holders.includes(machine) && !this.holders.some((one) => one !== machine && one.hasDaemon);
      const neededFor = votes && spareVotes <= 0 ? 'quorum' : isLast ? 'state' : null;
      return { node: this.config.nodes[at]!.name, standing: this.standingOf(machine), votes, neededFor };
    });
    const outage = this.outage;
    const inSync = members.filter(({ standing }) => standing === 'in-sync').length;
    const servers = this.config.nodes.filter(({ vm }) => vm).length;
    const designed = Math.min(members.length - this.majority, servers - 1);
    const tolerated = outage === null ? Math.max(0, Math.min(spareVotes, inSync - 1)) : 0;
    return { serving: outage === null, tolerated, designed, outage, members };
  }

  private get majority(): number {
    return Math.floor((this.config.nodes.length - Number(this.config.membership?.learner != null)) / 2) + 1;
  }

  private get outage(): Verdict<string>['outage'] {
    if (this.primary?.guest === 'serves') return this.primary.isStalled ? 'stalled' : null;
    if (this.holders.length === 0 && this.desired !== 'running') return 'stopped';
    if (this.awaited.length > 0) return 'waiting';
    return this.holders.length > 0 ? 'failover' : 'booting';
  }

  private standingOf(machine: Machine): MemberVerdict<string>['standing'] {
    if (!machine.hasDaemon) return 'unreachable';
    if (!this.isServer(machine)) return 'witness';
    const standings = {
      serves: 'in-sync',
      'in-sync': 'in-sync',
      syncing: 'syncing',
      frozen: 'faulty',
    } as const;
    return machine.guest === null ? 'no-guest' : standings[machine.guest];
  }

  private isServer({ address }: Machine): boolean {
    return this.config.nodes.some((node) => node.address === address && node.vm);
  }

  private isBootable(machine: Machine): boolean {
    return machine.hasCluster && machine.images.get(machine.imagePath) === this.newest;
  }

  lead(machine: Machine): void {
    if (this.primary?.guest === 'serves' && this.primary.hasDaemon && machine.guest === 'in-sync')
      [this.primary.guest, machine.guest] = ['in-sync', 'serves'];
    this.primary = machine;
    this.view++;
    if (this.desired === 'down') [this.desired, this.shutdown] = ['running', null];
  }

  private tick(): void {
    this.follow();
    this.elect();
    const { primary } = this;
    if (primary === null) return;
    if (this.shutdown !== null && monotonicMs() >= this.shutdown.offAt) this.halt('poweroff');
    else if (this.shutdown !== null && monotonicMs() >= this.shutdown.cutAt) this.halt('cut');
    if (primary.guest === 'in-sync') {
      for (const stale of this.holders) if (stale.guest === 'serves') stale.guest = null;
      primary.guest = 'serves';
    } else if (primary.guest === 'serves') this.serve(primary);
    else this.findGuest(primary);
  }

  /** Running members store what is committed. */
  private follow(): void {
    const learner = this.running.find((one) => this.nameOf(one) === this.config.membership?.learner);
    if (learner !== undefined && this.primary !== null) {
      const { members, count, ...rest } = membershipOf(this.config);
      const promoted = {
        ...rest,
        count: count + 1,
        members: members.map((one) => ({ ...one, role: 'voter' as const })),
      };
      return this.commit((config) => withMembership(config, promoted));
    }
    for (const machine of this.running)
      while (machine.applied < this.changes.length)
        writeConfig(machine.directory, this.changes[machine.applied++]!(machine));
  }

  private elect(): void {
    const { running } = this;
    if (running.length >= this.majority && this.primary !== null && running.includes(this.primary)) {
      this.leaderlessSince = monotonicMs();
      return;
    }
    this.primary = null;
    if (running.length < this.majority) this.leaderlessSince = monotonicMs();
    if (monotonicMs() - this.leaderlessSince < electionMs) return;
    this.lead(
      running.find((one) => this.holders.includes(one)) ??
        running.find((one) => this.isServer(one)) ??
        running[0]!,
    );
  }

  private serve(primary: Machine): void {
    if (primary.isStalled) return;
    this.acknowledged = this.newest = ++this.writes;
    for (const machine of this.members.filter((one) => this.isServer(one))) {
      if (!machine.hasDaemon) machine.guest = machine.guest === 'frozen' ? 'frozen' : null;
      else if (machine.guest === null || (machine.isStalled && machine.guest !== 'frozen'))
        [machine.guest, machine.syncedAt] = ['syncing', monotonicMs() + syncMs];
      else if (machine.guest === 'syncing' && monotonicMs() >= machine.syncedAt) machine.guest = 'in-sync';
      if (this.holders.includes(machine)) machine.images.set(machine.imagePath, this.newest);
    }
  }

  /** The primary has no guest. */
  private findGuest(primary: Machine): void {
    const holder = this.holders.find(({ hasDaemon }) => hasDaemon);
    if (holder !== undefined) return this.lead(holder);
    if (this.holders.length > 0 || this.desired !== 'running') return;
    const source = [primary, ...this.running].find((one) => one.guest !== 'frozen' && this.isBootable(one));
    if (source === undefined) return;
    if (source !== primary) return this.lead(source);
    this.boots.push({ from: this.newest, acknowledged: this.acknowledged });
    this.acknowledged = this.newest;
    primary.guest = 'serves';
    if (this.pendingShape !== null) this.applyShape(this.pendingShape, shapeOf(this.config).id);
    this.pendingShape = null;
  }
}
