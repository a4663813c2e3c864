/**
 * Replicates the cluster record: the VM's power state, hosts and hardware (src/guest/record.ts). Each change
 * is a log entry. A member stores and applies the change before it reports it to the others. The change is
 * complete once a majority has reported it.
 *
 * The entries have the kind `safety`. Members of protocol 10 skip such entries if they cannot decode them.
 */
import { pack } from 'msgpackr';

import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { majorityOf } from '../../guest/protection.js';
import { covers, emptyRecord, isRecordEntry, mergeRecords } from '../../guest/record.js';
import type { ClusterRecord, MemberHost, RecordEntry } from '../../guest/record.js';
import type { ShapeOrder } from '../../guest/shape.js';
import { bounds } from '../../lib/bounds.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { DataPlane } from '../../ports/data-plane.js';
import { mailTags, verdictProtocol } from '../../wire/engine-mail.js';
import { unpacked } from '../../wire/unpacked.js';
import type { View } from '../../wire/viewstamp.js';
import { changeTimeoutMs } from '../deadlines.js';
import type { FsyncTimes } from '../deadlines.js';
import type { Peers } from './peers.js';
import { StoreJob } from '../store-job.js';
import type { StoreJobPorts } from '../store-job.js';
import type { EngineOptions, EnginePorts } from '../types.js';

/** `busy`: another change is under way. After `timeout` or `deposed` the change may still take effect. */
export type ChangeOutcome = 'done' | 'busy' | 'timeout' | 'deposed';

export interface RecordPorts extends StoreJobPorts, Pick<EnginePorts, 'protocolOf' | 'keepRecord'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail'>;
  readonly latency: FsyncTimes;
  readonly peers: Pick<Peers, 'connected'>;
}

interface Change {
  readonly part: ClusterRecord;
  readonly view: View;
  /** Members with an older protocol that count as having the change. The caller is responsible for them. */
  readonly vouched: readonly NodeId[];
  readonly until: Milliseconds;
  readonly resolve: (outcome: ChangeOutcome) => void;
}

export class SharedRecord {
  private readonly options: EngineOptions;
  private readonly ports: RecordPorts;
  /**
   * `known` has all committed changes that this member has learnt of. `stored` is the part that is on its
   * disk.
   */
  private known: ClusterRecord;
  private stored: ClusterRecord;
  /** The cluster record that each peer has stored, as reported over its current connection. */
  private readonly peerRecords = new Map<NodeId, ClusterRecord>();
  private readonly job: StoreJob;
  private change: Change | null = null;
  private nextAt: Milliseconds = 0;

  constructor(options: EngineOptions, ports: RecordPorts) {
    this.options = options;
    this.ports = ports;
    this.job = new StoreJob('CHANGE_REFUSED: the cluster record cannot be stored', ports);
    this.known = this.stored = options.record ?? emptyRecord;
  }

  get current(): ClusterRecord {
    return this.known;
  }

  get isOnMajority(): boolean {
    const { members, self } = this.options.core;
    const recordOf = (node: NodeId): ClusterRecord =>
      node === self ? this.stored : (this.peerRecords.get(node) ?? emptyRecord);
    return members.filter((node) => covers(recordOf(node), this.known)).length >= majorityOf(members.length);
  }

  /**
   * Commits a change to the cluster record. Called on the primary of `view`. Only one change runs at a time.
   */
  commit(part: Partial<ClusterRecord>, view: View, vouched: readonly NodeId[] = []): Promise<ChangeOutcome> {
    if (this.change !== null) return Promise.resolve('busy');
    return new Promise((resolve) => {
      const until = this.ports.clock.now() + changeTimeoutMs(bounds.recordChangeMs, this.ports.latency);
      this.change = { part: { ...emptyRecord, ...part }, view, vouched, until, resolve };
      this.nextAt = 0;
    });
  }

  /** Proposes a log entry for the cluster record. A full log drops it, so the caller must repeat it. */
  propose(entry: Partial<RecordEntry>): void {
    this.ports.plane.propose(entryKinds.safety, pack({ ...emptyRecord, ...entry }));
  }

  /** Records a host replacement that a primary of protocol 10 has made outside the log. */
  adopt(host: MemberHost): void {
    this.learn({ ...emptyRecord, hosts: [host] });
  }

  /**
   * Records a change of virtual hardware, learnt from a member that is refused because its hardware differs.
   * Such a member cannot send its record in a control message.
   */
  adoptShape(shape: ShapeOrder): void {
    this.learn({ ...emptyRecord, shape });
  }

  isStoredByMajority(part: Partial<ClusterRecord>): boolean {
    return this.isShared({ part: { ...emptyRecord, ...part }, vouched: [] });
  }

  /** Applies a committed entry, and returns it; null: it is not an entry of the cluster record. */
  onEntry(payload: Uint8Array): RecordEntry | null {
    const entry = unpacked(payload);
    if (!isRecordEntry(entry)) return null;
    this.learn(entry);
    return entry;
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    const record = unpacked(bytes.subarray(2));
    if (!isRecordEntry(record)) return this.ports.log('warn', 'malformed control message', { from });
    this.peerRecords.set(from, record);
    this.learn(record);
    if (bytes[1] === 1) this.sendRecord(from, false);
  }

  onPeerUp(peer: NodeId): void {
    this.peerRecords.delete(peer);
    if (this.lags(peer)) this.sendRecord(peer, true);
  }

  /** `leads`: the view that this replica leads; null: none. */
  tick(now: Milliseconds, leads: View | null): void {
    const { change } = this;
    if (change !== null) {
      if (this.isShared(change)) this.end('done');
      else if (leads !== change.view) this.end('deposed');
      else if (now >= change.until) this.end('timeout');
    }
    if (now < this.nextAt) return;
    this.nextAt = now + this.options.reportIntervalMs;
    if (this.change !== null && !covers(this.known, this.change.part)) this.propose(this.change.part);
    this.storeAndSend();
  }

  /**
   * Waits for the current write, at a stop. Changes learnt during that write get one attempt to be stored.
   */
  async idle(): Promise<void> {
    await this.job.idle();
    if (this.known === this.stored) return;
    this.job.attempt(
      () => this.ports.keepRecord(this.known),
      () => undefined,
    );
    await this.job.idle();
  }

  stop(): void {
    this.end('deposed');
  }

  private learn(part: ClusterRecord): void {
    if (covers(this.known, part)) return;
    this.known = mergeRecords(this.known, part);
    this.storeAndSend();
  }

  private storeAndSend(): void {
    const { known } = this;
    if (known !== this.stored)
      this.job.attempt(
        () => this.ports.keepRecord(known),
        () => {
          this.stored = known;
          for (const peer of this.peerRecords.keys()) if (!this.lags(peer)) this.sendRecord(peer, false);
          this.storeAndSend();
        },
      );
    for (const peer of this.ports.peers.connected) if (this.lags(peer)) this.sendRecord(peer, true);
  }

  private lags(peer: NodeId): boolean {
    return (
      this.ports.protocolOf(peer) >= verdictProtocol &&
      !covers(this.peerRecords.get(peer) ?? emptyRecord, this.stored)
    );
  }

  private sendRecord(peer: NodeId, wantsAnswer: boolean): void {
    this.ports.plane.sendMail(
      peer,
      Uint8Array.of(mailTags.record, Number(wantsAnswer), ...pack(this.stored)),
    );
  }

  /**
   * Whether a majority, including this member, has stored `part`. A member that `part` replaces does not
   * count.
   */
  private isShared({ part, vouched }: Pick<Change, 'part' | 'vouched'>): boolean {
    const { members, self } = this.options.core;
    const has = (node: NodeId): boolean =>
      node === self || vouched.includes(node) || covers(this.peerRecords.get(node) ?? emptyRecord, part);
    const counted = members.filter((node) => has(node) && !part.hosts.some((host) => host.node === node));
    return covers(this.stored, part) && counted.length >= majorityOf(members.length);
  }

  private end(outcome: ChangeOutcome): void {
    this.change?.resolve(outcome);
    this.change = null;
  }
}
