/**
 * Connects adaptive failure detection (src/consensus/adaptive-lease.ts) to the consensus core and the data
 * plane, and counts unplanned elections.
 */
import {
  AdaptiveLease,
  type AdaptiveLeaseOptions,
  highestStretch,
  idleStretch,
  stretched,
  type Waits,
} from '../../consensus/adaptive-lease.js';
import { RoundTrip } from '../../consensus/round-trip.js';
import type { Event, Milliseconds, NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import type { HostReport } from '../../wire/engine-mail.js';
import type { View } from '../../wire/viewstamp.js';
import type { Activity } from '../activity.js';
import type { Load } from '../load-detector.js';
import type { Peers } from './peers.js';
import { Silence } from './silence.js';
import type { EnginePorts } from '../types.js';

export interface DetectionPorts extends Pick<EnginePorts, 'clock' | 'log'> {
  readonly plane: Pick<DataPlane, 'setIdle' | 'setStretch'>;
  readonly peers: Pick<Peers, 'activeAt' | 'connected' | 'reports'>;
  readonly reportIntervalMs: Milliseconds;
  /** The lease and the election timeouts of the safety settings, before they are lengthened. */
  configured(): Waits;
  /** The lease that the data plane grants, before it is lengthened. */
  grantedLeaseMs(): Milliseconds;
  step(event: Event): void;
}

export interface Rest {
  readonly load: Load;
  /** The time between two ticks under low load; 0: the load is not low. */
  readonly sleepMs: Milliseconds;
  /** This host is short of CPU, so heartbeats should be rarer and may be late. */
  readonly starved: boolean;
  /** No backup is in sync. */
  readonly alone: boolean;
  /** The time since the last tick was a planned wait, not a stall. */
  readonly slept: boolean;
}

export class Detection {
  readonly roundTrip = new RoundTrip();
  readonly silence: Silence;
  private readonly options: AdaptiveLeaseOptions;
  private readonly ports: DetectionPorts;
  private readonly adaptiveLease: AdaptiveLease;
  private heartbeatAt: Milliseconds = -Infinity;
  private invitedAt: Milliseconds = -Infinity;
  private electedView: View = 0;
  /** When this replica learnt of each unplanned election. */
  private readonly elections = new Map<View, Milliseconds>();
  private newestElection: View = 0;
  private sleepMs: Milliseconds = 0;

  constructor(options: AdaptiveLeaseOptions, ports: DetectionPorts) {
    this.options = options;
    this.ports = ports;
    this.adaptiveLease = new AdaptiveLease(options);
    this.silence = new Silence(
      (peer) => ports.peers.activeAt(peer),
      bounds.silentReports * ports.reportIntervalMs,
    );
  }

  get waits(): Waits {
    return stretched(this.ports.configured(), this.adaptiveLease.stretch);
  }

  /** The lease as adapted to false alarms, without the further lengthening for an idle VM. */
  get adaptedLeaseMs(): Milliseconds {
    return this.adaptiveLease.adapted * this.ports.configured().leaseMs;
  }

  get report(): Pick<HostReport, 'wantsStretch' | 'electedView'> {
    return { wantsStretch: this.adaptiveLease.wanted(this.ports.clock.now()), electedView: this.electedView };
  }

  /** The number of unplanned elections within the last `bounds.electionsWindowMs`. */
  get recentElections(): number {
    const since = this.ports.clock.now() - bounds.electionsWindowMs;
    return [...this.elections.values()].filter((at) => at > since).length;
  }

  /**
   * Adopts the stretch (the factor that lengthens the lease) of a heartbeat that the data plane acknowledged
   * at the time `at`. Must be called before the consensus core learns of that heartbeat.
   */
  onHeartbeat(at: Milliseconds | null, stretch: number): void {
    if (at === null || at <= this.heartbeatAt) return;
    this.heartbeatAt = at;
    const before = this.adaptiveLease.stretch;
    // Unless a member has requested it, this longer lease is due to light load, and a new primary does not
    // inherit it.
    const isLight =
      stretch === this.stretchFor('light') &&
      stretch > Math.max(this.requestedStretch, this.adaptiveLease.wanted(at));
    this.adaptiveLease.follow(stretch, isLight ? stretch : this.stretchFor('idle'));
    if (stretch !== before) this.apply();
  }

  /** The primary has asked this replica to start an election. */
  onInvited(now: Milliseconds): void {
    this.invitedAt = now;
  }

  /** Records a step-down or an election. `planned`: a leadership transfer was in progress. */
  observe(activity: Activity, view: View, planned: boolean): void {
    if (activity.type === 'stepped-down' && !planned) this.adaptiveLease.deposed(this.ports.clock.now());
    if (activity.type !== 'elected') return;
    const { cause } = activity;
    // Heartbeats are at most half a lease apart. Those of a primary that hands over end on purpose.
    const { leaseMs } = this.waits;
    const hasFailed = cause.type === 'timeout' && this.invitedAt < this.heartbeatAt - leaseMs;
    this.silence.elected(hasFailed ? cause.of : null, this.heartbeatAt + leaseMs / 2);
    if (cause.type !== 'timeout' && cause.type !== 'regained') return;
    this.electedView = view;
    this.count(view);
  }

  /**
   * Counts the last unplanned election that the reporting member has won. An election from before the current
   * view is ignored, because it may have been long ago.
   */
  onReport({ electedView }: HostReport, view: View): void {
    if (electedView >= view) this.count(electedView);
  }

  tick(
    now: Milliseconds,
    { role, leaseEndsAt }: PlaneProgress,
    { load, sleepMs, starved, alone, slept }: Rest,
  ): void {
    if (sleepMs !== this.sleepMs) this.ports.plane.setIdle((this.sleepMs = sleepMs));
    this.measure(now, role === 'leading' ? leaseEndsAt : null);
    if (role !== 'leading') return;
    const { stretch, adapted } = this.adaptiveLease;
    const forRoundTrip = this.roundTrip.stretchFor(this.ports.grantedLeaseMs());
    const wanted = Math.max(forRoundTrip, this.requestedStretch);
    // With no backup in sync a failover is impossible, so the lease may as well be long enough to outlast a
    // retransmission to a distant voter.
    const forLoss = alone && forRoundTrip > 1 ? 2 * forRoundTrip : 1;
    const { leaseMs } = this.ports.configured();
    this.adaptiveLease.lead({
      now,
      leaseMs,
      leaseEndsAt,
      wanted,
      idle: Math.max(this.stretchFor(starved ? 'idle' : load), forLoss),
      slept,
    });
    if (this.adaptiveLease.stretch !== stretch) this.apply();
    if (this.adaptiveLease.adapted !== adapted)
      this.ports.log('info', 'failure detection adapts', { leaseMs: this.adaptedLeaseMs });
  }

  /**
   * A primary judges the silence of `servers`, after the peers' activity was recorded. Returns whether one of
   * `inSync` is about to be silent, so that the next tick must not be late.
   */
  watchBackups(progress: PlaneProgress, servers: readonly NodeId[], inSync: readonly NodeId[]): boolean {
    const sentAt = this.answeredAt(progress.leaseEndsAt);
    if (sentAt === null) return false;
    // The data plane may not have lowered the stretch yet.
    const answeredAt = Math.min(sentAt, this.ports.clock.now());
    const { leaseMs, electionTimeoutMinMs: timeoutMs } = this.waits;
    for (const peer of servers) {
      const follows = progress.acked[peer] !== null;
      const isInSync = inSync.includes(peer);
      const activeAt = this.silence.watch(peer, { answeredAt, timeoutMs, follows, isInSync });
      if (activeAt !== null) this.adaptiveLease.backupReturned(this.ports.clock.now(), activeAt);
    }
    return inSync.some((peer) => this.silence.isLate(peer, answeredAt, 0.75 * leaseMs));
  }

  /**
   * Passes the factor that lengthens the lease to the data plane and the core. Also called when the
   * configured times have changed.
   */
  apply(): void {
    const highest = highestStretch(this.ports.configured().leaseMs, this.options.ceilingMs);
    this.ports.plane.setStretch(Math.min(this.adaptiveLease.stretch, highest));
    this.ports.step({ type: 'timing', now: this.ports.clock.now(), timing: this.waits });
  }

  private measure(now: Milliseconds, leaseEndsAt: Milliseconds | null): void {
    const intervalMs = this.ports.grantedLeaseMs();
    this.roundTrip.observe({ now, sentAt: this.answeredAt(leaseEndsAt), intervalMs });
  }

  /** When the heartbeat was sent on which the lease rests. */
  private answeredAt(leaseEndsAt: Milliseconds | null): Milliseconds | null {
    if (leaseEndsAt === null) return null;
    return leaseEndsAt - this.adaptiveLease.stretch * this.ports.grantedLeaseMs();
  }

  /** The largest factor by which another member asks to lengthen the lease. */
  private get requestedStretch(): number {
    let requested = 1;
    for (const { wantsStretch } of this.ports.peers.reports.values())
      requested = Math.max(requested, wantsStretch);
    return requested;
  }

  private stretchFor(load: Load): number {
    const leaseMs = { busy: 0, light: bounds.lightLeaseMs, idle: bounds.idleLeaseMs }[load];
    return idleStretch(this.ports.configured().leaseMs, leaseMs);
  }

  private count(view: View): void {
    if (view <= this.newestElection) return;
    this.newestElection = view;
    const now = this.ports.clock.now();
    for (const [old, at] of this.elections)
      if (now - at > bounds.electionsWindowMs) this.elections.delete(old);
    this.elections.set(view, now);
  }
}
