/**
 * Replicates the cluster record: the VM's power state, hosts and hardware (src/guest/record.ts). Each change
 * is a log entry. A member stores and applies the change before it reports it to the others. The change is
 * complete once a majority has reported it.
 *
 * The entries have the kind `safety`.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { majorityOf } from '../../guest/protection.js';
import { type ClusterRecord, covers, emptyRecord, type RecordEntry } from '../../guest/record.js';
import type { ScheduleOrder } from '../../guest/schedule.js';
import type { ShapeOrder } from '../../guest/shape.js';
import { bounds } from '../../lib/bounds.js';
import { type DataPlane, entryKinds } from '../../ports/data-plane.js';
import type { View } from '../../wire/viewstamp.js';
import { changeTimeoutMs, type FsyncTimes } from '../deadlines.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import { encodeControlEntry, recordRule } from './control-rules.js';
import { ReplicatedValue, type ValuePorts } from './replicated-value.js';

/** `busy`: another change is under way. After `timeout` or `deposed` the change may still take effect. */
export type ChangeOutcome = 'done' | 'busy' | 'timeout' | 'deposed';

export interface RecordPorts
  extends Omit<ValuePorts, 'view'>, Pick<EnginePorts, 'protocolOf' | 'keepRecord'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail'>;
  readonly latency: FsyncTimes;
}

interface Change {
  readonly part: ClusterRecord;
  readonly view: View;
  readonly until: Milliseconds;
  readonly resolve: (outcome: ChangeOutcome) => void;
}

export class SharedRecord {
  private readonly options: EngineOptions;
  private readonly ports: RecordPorts;
  private readonly value: ReplicatedValue<ClusterRecord>;
  private change: Change | null = null;

  constructor(options: EngineOptions, ports: RecordPorts) {
    this.options = options;
    this.ports = ports;
    // Reports of the record carry no view.
    this.value = new ReplicatedValue(
      options.record ?? emptyRecord,
      recordRule,
      { ...ports, view: () => 0 },
      {
        keep: (record) => ports.keepRecord(record),
        onLearned: () => this.resend(),
        onStored: () => {
          for (const peer of this.value.reports.keys()) if (!this.lags(peer)) this.value.send(peer, false);
          this.resend();
        },
      },
    );
  }

  /** All committed changes that this member has learned of, including those that it has not stored yet. */
  get current(): ClusterRecord {
    return this.value.known;
  }

  /** The protocol that all members speak, whether or not they are reachable. */
  get protocol(): number {
    return Math.max(this.current.protocol ?? 0, this.options.protocols.oldest);
  }

  get isOnMajority(): boolean {
    const { members, self } = this.options.core;
    const { known, stored } = this.value;
    const has = (node: NodeId): boolean =>
      node === self ? covers(stored, known) : this.value.isConfirmedBy(node, known);
    return members.filter(has).length >= majorityOf(members.length);
  }

  /**
   * Commits a change to the cluster record. Called on the primary of `view`. Only one change runs at a time.
   */
  commit(part: Partial<ClusterRecord>, view: View): Promise<ChangeOutcome> {
    if (this.change !== null) return Promise.resolve('busy');
    return new Promise((resolve) => {
      const until = this.ports.clock.now() + changeTimeoutMs(bounds.recordChangeMs, this.ports.latency);
      this.change = { part: { ...emptyRecord, ...part }, view, until, resolve };
      this.value.retrySoon();
    });
  }

  /** Proposes a log entry for the cluster record. A full log drops it, so the caller must repeat it. */
  propose(entry: Partial<RecordEntry>): void {
    const record = { ...emptyRecord, ...entry };
    this.ports.plane.propose(entryKinds.safety, encodeControlEntry({ type: 'record', record }));
  }

  /**
   * Records a change of virtual hardware, learnt from a member that is refused because its hardware differs.
   * Such a member cannot send its record in a control message.
   */
  adoptShape(shape: ShapeOrder): void {
    this.value.learn({ ...emptyRecord, shape });
  }

  /** Records that another site has replaced this one, as a member that is not the primary has learnt it. */
  adoptSchedule(schedule: ScheduleOrder): void {
    this.value.learn({ ...emptyRecord, schedule });
  }

  isStoredByMajority(part: Partial<ClusterRecord>): boolean {
    return this.isShared({ ...emptyRecord, ...part });
  }

  onEntry(entry: RecordEntry): void {
    this.value.learn(entry);
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    this.value.onMessage(from, bytes);
  }

  onPeerUp(peer: NodeId): void {
    this.value.reports.delete(peer);
    if (this.lags(peer)) this.value.send(peer, true);
  }

  /** `leads`: the view that this replica leads; null: none. */
  tick(now: Milliseconds, leads: View | null): void {
    const { change } = this;
    if (change !== null) {
      if (this.isShared(change.part)) this.end('done');
      else if (leads !== change.view) this.end('deposed');
      else if (now >= change.until) this.end('timeout');
    }
    if (!this.value.isRetryDue(now, this.options.reportIntervalMs)) return;
    if (this.change !== null && !covers(this.current, this.change.part)) this.propose(this.change.part);
    if (leads !== null) this.raiseProtocol();
    this.value.store();
    this.resend();
  }

  /**
   * Waits for the current write, at a stop. Changes learnt during that write get one attempt to be stored.
   */
  async idle(): Promise<void> {
    await this.value.job.idle();
    this.value.store();
    await this.value.job.idle();
  }

  stop(): void {
    this.end('deposed');
  }

  /** Learners count too, because they may become voters at any moment. */
  private raiseProtocol(): void {
    const { core, protocols } = this.options;
    if (this.protocol >= protocols.newest) return;
    const others = [...core.members, ...(core.learners ?? [])].filter((node) => node !== core.self);
    const protocol = Math.min(protocols.newest, ...others.map((node) => this.ports.protocolOf(node) ?? 0));
    if (protocol > this.protocol) this.propose({ protocol });
  }

  private resend(): void {
    this.value.resend((peer) => this.lags(peer));
  }

  private lags(peer: NodeId): boolean {
    return !this.value.isConfirmedBy(peer);
  }

  /**
   * Whether a majority, including this member, has stored `part`. A member that `part` replaces does not
   * count.
   */
  private isShared(part: ClusterRecord): boolean {
    const { members, self } = this.options.core;
    const has = (node: NodeId): boolean => node === self || this.value.isConfirmedBy(node, part);
    const counted = members.filter((node) => has(node) && !part.hosts.some((host) => host.node === node));
    return covers(this.value.stored, part) && counted.length >= majorityOf(members.length);
  }

  private end(outcome: ChangeOutcome): void {
    this.change?.resolve(outcome);
    this.change = null;
  }
}
