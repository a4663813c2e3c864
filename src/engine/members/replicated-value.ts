/**
 * Stores and replicates one value of control state: the safety settings, the membership or the cluster
 * record. control-rules.ts has the merge rule and the message format of each.
 *
 * Only committed log entries change such a value. But the log is truncated, and is not replayed at a start,
 * so each member also stores the value and exchanges it with its peers. A member reports only what it has
 * stored, so a peer's report confirms that the value survives a crash of that peer.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { View } from '../../wire/viewstamp.js';
import { StoreJob, type StoreJobPorts } from '../store-job.js';
import type { Peers } from './peers.js';

export interface Report<Value> {
  /** What the sender has stored. */
  readonly value: Value;
  /** The sender's view; 0: the message does not carry it. */
  readonly view: View;
  readonly wantsAnswer: boolean;
}

export interface ValueRule<Value> {
  /** Logged when the value cannot be stored. */
  readonly failureText: string;
  /** Returns `known` itself if `other`, which is committed, adds nothing to it. */
  merge(known: Value, other: Value): Value;
  /** Whether a peer that has reported `reported` has all of `wanted`. undefined: it has not reported. */
  covers(reported: Value | undefined, wanted: Value): boolean;
  /** Whether a report gets an answer. The default is its `wantsAnswer`. */
  answers?(report: Report<Value>, own: Pick<ReplicatedValue<Value>, 'known' | 'stored'>): boolean;
  /** Returns the whole control message, with its tag. */
  encode(report: Report<Value>): Uint8Array;
  /** `stored` supplies the fields that the message omits. null: the message is malformed. */
  decode(bytes: Uint8Array, stored: Value): Report<Value> | null;
}

export interface ValuePorts extends StoreJobPorts {
  readonly plane: Pick<DataPlane, 'sendMail'>;
  readonly peers: Pick<Peers, 'connected'>;
  view(): View;
}

/** The part of the engine that uses the value. */
export interface ValueOwner<Value> {
  /** Writes the value to disk, and fsyncs it. */
  keep(value: Value): Promise<void>;
  /** Called when `stored` has changed, and before any peer learns of that. */
  onStored(before: Value): void;
  /** Called when `known` has changed. */
  onLearned?(): void;
  /** Called when a peer has reported, before its value is merged. */
  onReport?(peer: NodeId): void;
  /** Whether this member may report its stored value now. The default is true. */
  mayReport?(): boolean;
}

export class ReplicatedValue<Value> {
  /** All committed changes that this member has learned of. Always covers `stored`. */
  known: Value;
  stored: Value;
  /** The last report of each peer over its current connection. */
  readonly reports = new Map<NodeId, Omit<Report<Value>, 'wantsAnswer'>>();
  /** The owner's other writes to the same file use this job too, so that no two writes overlap. */
  readonly job: StoreJob;
  private readonly rule: ValueRule<Value>;
  private readonly ports: ValuePorts;
  private readonly owner: ValueOwner<Value>;
  private nextAt: Milliseconds = 0;

  constructor(stored: Value, rule: ValueRule<Value>, ports: ValuePorts, owner: ValueOwner<Value>) {
    this.known = this.stored = stored;
    this.rule = rule;
    this.ports = ports;
    this.owner = owner;
    this.job = new StoreJob(rule.failureText, ports);
  }

  /** Merges a committed value into `known`, and starts to store the result. */
  learn(value: Value): void {
    const merged = this.rule.merge(this.known, value);
    if (merged === this.known) return;
    this.known = merged;
    this.store();
    this.owner.onLearned?.();
  }

  /** Starts to store `known`, unless a write is under way. The owner calls it periodically, as a retry. */
  store(): void {
    const { known, stored } = this;
    if (known === stored) return;
    this.job.attempt(
      () => this.owner.keep(known),
      () => {
        this.stored = known;
        this.owner.onStored(stored);
        this.store();
      },
    );
  }

  /**
   * Stores `value` without merging it, and then calls `onStored` instead of the owner's. A failed write is
   * not retried.
   */
  overwrite(value: Value, onStored: (before: Value) => void): void {
    const { stored } = this;
    this.job.attempt(
      () => this.owner.keep(value),
      () => {
        this.known = this.stored = value;
        onStored(stored);
      },
    );
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    const report = this.rule.decode(bytes, this.stored);
    if (report === null) return this.ports.log('warn', 'malformed control message', { from });
    const answers = this.rule.answers?.(report, this) ?? report.wantsAnswer;
    this.reports.set(from, report);
    this.owner.onReport?.(from);
    this.learn(report.value);
    if (answers && this.ports.peers.connected.has(from)) this.send(from, false);
  }

  /** Whether the peer has reported that it has stored all of `wanted`. */
  isConfirmedBy(peer: NodeId, wanted: Value = this.stored): boolean {
    return this.rule.covers(this.reports.get(peer)?.value, wanted);
  }

  send(peer: NodeId, wantsAnswer: boolean): void {
    if (this.owner.mayReport?.() === false) return;
    const report = { value: this.stored, view: this.ports.view(), wantsAnswer };
    this.ports.plane.sendMail(peer, this.rule.encode(report));
  }

  /** Sends the stored value to each connected peer that `lags`, and asks it to confirm. */
  resend(lags: (peer: NodeId) => boolean): void {
    for (const peer of this.ports.peers.connected) if (lags(peer)) this.send(peer, true);
  }

  /** Paces retries, since messages and writes can fail. Returns true at most once per `intervalMs`. */
  isRetryDue(now: Milliseconds, intervalMs: Milliseconds): boolean {
    if (now < this.nextAt) return false;
    this.nextAt = now + intervalMs;
    return true;
  }

  retrySoon(): void {
    this.nextAt = 0;
  }
}
