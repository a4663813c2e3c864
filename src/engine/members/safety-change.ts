/**
 * Changes the safety settings, such as the lease and durability (src/consensus/safety.ts), while the cluster
 * runs. Each member applies a committed step locally, in its data plane and on disk before it reports that
 * step to any other member. The primary completes the change once all members have reported it, or aborts it
 * after a timeout.
 */
import {
  applied,
  type Durability,
  forces,
  ledBy,
  type Safety,
  type SafetyEntry,
  type SafetyState,
  sameSafety,
} from '../../consensus/safety.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { type DataPlane, entryKinds } from '../../ports/data-plane.js';
import type { View } from '../../wire/viewstamp.js';
import { changeTimeoutMs, type FsyncTimes } from '../deadlines.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import { encodeControlEntry, safetyRule } from './control-rules.js';
import type { Peers } from './peers.js';
import { ReplicatedValue, type ValuePorts } from './replicated-value.js';

export interface SafetyPorts extends ValuePorts, Pick<EnginePorts, 'keepSafety' | 'markLogFsynced'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail' | 'setForce' | 'setTimes'>;
  readonly peers: Pick<Peers, 'connected' | 'reaches'>;
  readonly latency: FsyncTimes;
  /** Called when the lease and the election timeouts may have changed. */
  retimed(): void;
}

export class SafetyChange {
  private readonly core: EngineOptions['core'];
  private readonly ports: SafetyPorts;
  /** A committed step takes effect once it is stored, and until then the change waits for this member. */
  private readonly value: ReplicatedValue<SafetyState>;
  /**
   * The new settings require the log on disk, but entries acknowledged earlier are not fsynced yet. Until
   * they are, this member does not report `state` to its peers.
   */
  private awaitsFsync = false;
  private since: Milliseconds;

  constructor({ core, safety }: Pick<EngineOptions, 'core' | 'safety'>, ports: SafetyPorts) {
    this.value = new ReplicatedValue(safety, safetyRule, ports, {
      keep: (state) => ports.keepSafety(state),
      onStored: (before) => this.apply(before),
      mayReport: () => !this.awaitsFsync,
    });
    this.core = core;
    this.ports = ports;
    // A change in progress gets its full timeout again: a member that has adopted it may be the last to
    // restart.
    this.since = ports.clock.now();
  }

  get state(): SafetyState {
    return this.value.stored;
  }

  /** The durability in force after the last committed entry, which may not be stored yet. */
  get committedDurability(): Durability {
    return this.value.known.inForce.durability;
  }

  /** All other members. Learners are included, because they may become voters at any moment. */
  private get others(): readonly NodeId[] {
    const { members, learners = [], self } = this.core;
    return [...members, ...learners].filter((member) => member !== self);
  }

  /**
   * Proposes a change of the safety settings, on the primary. Returns the members that prevent it, because
   * they are unreachable or have not reported. Empty: the change has been proposed, or is
   * already in force.
   */
  ask(to: Safety): readonly NodeId[] {
    const { count, inForce: from } = this.state;
    const missing = this.others.filter(
      (member) => !this.ports.peers.reaches(member) || !this.value.reports.has(member),
    );
    if (missing.length === 0 && !sameSafety(from, to))
      this.propose({ step: 'announce', count: count + 1, from, to });
    return missing;
  }

  onEntry(entry: SafetyEntry): void {
    this.value.learn(applied(this.value.known, entry));
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    this.value.onMessage(from, bytes);
  }

  onPeerUp(peer: NodeId): void {
    this.value.reports.delete(peer);
    this.value.send(peer, true);
  }

  /** Whether no change is pending, and all other members have reported the same settings. */
  get isShared(): boolean {
    const { count, next } = this.state;
    return this.others.every((member) => {
      const reported = this.value.reports.get(member)?.value;
      return next === null && reported?.count === count && reported.next === null;
    });
  }

  /**
   * `leads`: the view that this replica leads; null: none. `fsynced`: all acknowledged entries are on disk,
   * and later ones will be before they are acknowledged.
   */
  tick(now: Milliseconds, leads: View | null, fsynced: boolean): void {
    const { count, next } = this.state;
    // Messages may be lost, so the state is broadcast for a while after a change has ended.
    const isOver = next === null && now > this.since + bounds.safetyToldMs;
    if (!this.value.isRetryDue(now, bounds.safetyRetryMs)) return;
    this.value.store();
    if (this.awaitsFsync && fsynced) this.recordLogFsynced();
    if (count === 0 || isOver) return this.pollSilentPeers();
    this.broadcastState();
    if (next === null || leads === null) return;
    // Only reports from this view count. A member in a later view may have voted under the old timeouts, and
    // one in an earlier view may still be leading that view.
    const all = this.others.every((member) => {
      const reported = this.value.reports.get(member);
      if (reported?.value.count !== count || reported.view !== leads) return false;
      // Compare the settings too. A member that restarts does not replay its log, so it can miss an
      // announcement and accept another with the same count.
      return reported.value.next !== null && sameSafety(reported.value.next, next);
    });
    if (all && !this.awaitsFsync) this.propose({ step: 'adopt', count });
    else if (now > this.since + changeTimeoutMs(bounds.safetyChangeMs, this.ports.latency))
      this.propose({ step: 'keep', count });
  }

  /** Resolves when nothing is being stored. */
  idle(): Promise<void> {
    return this.value.job.idle();
  }

  /** A peer's first report is dropped if it arrives before this replica knows of the connection. */
  private pollSilentPeers(): void {
    for (const peer of this.ports.peers.connected)
      if (!this.value.reports.has(peer)) this.value.send(peer, true);
  }

  private apply(before: SafetyState): void {
    const { state } = this;
    const { next, inForce } = state;
    this.ports.log(
      'info',
      next === null ? 'safety settings are in force' : 'a change of the safety settings is pending',
      {
        ...(next ?? inForce),
      },
    );
    const requiredFsync = forces(before);
    const now = this.ports.clock.now();
    const { heartbeatMs, leaseMs } = ledBy(state);
    this.ports.plane.setTimes(heartbeatMs, leaseMs);
    if (forces(state) !== requiredFsync) {
      this.ports.plane.setForce(!requiredFsync);
      this.awaitsFsync = !requiredFsync;
    }
    this.ports.retimed();
    this.since = now;
    this.value.retrySoon();
    // The data plane runs commands in order, so it has applied the settings before it sends these messages.
    this.broadcastState();
  }

  private recordLogFsynced(): void {
    this.value.job.attempt(
      () => this.ports.markLogFsynced(),
      () => {
        this.awaitsFsync = false;
        // Restart the broadcast period: the other members may have stopped polling.
        this.since = this.ports.clock.now();
      },
    );
  }

  private broadcastState(): void {
    for (const peer of this.ports.peers.connected) this.value.send(peer, !this.value.reports.has(peer));
  }

  private propose(change: SafetyEntry): void {
    this.ports.plane.propose(entryKinds.safety, encodeControlEntry({ type: 'safety', change }));
  }
}
