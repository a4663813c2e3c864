/**
 * The engine of one replica. It connects the consensus core to the data plane, the guest and the disk.
 *
 * Events of the data plane and of the control connections become events of the core. The core's effects are
 * carried out in order, each finished before the next starts (effects.ts). Everything that concerns the VM is
 * in replicated-vm.ts. The engine has no clock, timer or file of its own. It gets them through ports, so the
 * simulator runs the same code.
 */
import { Core } from '../consensus/core.js';
import { longestWaits } from '../consensus/adaptive-lease.js';
import { ledBy, waitedFor } from '../consensus/safety.js';
import type { Effect, Event, NodeId, Role } from '../consensus/types.js';
import type { EndReason } from '../guest/disruptions.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { entryKinds, type PlaneEvent, type PlaneProgress } from '../ports/data-plane.js';
import { isStreamEvent, type StreamEvent } from '../ports/stream.js';
import { decodeGuestReport, mailTags, saysTheSame } from '../wire/engine-mail.js';
import { decodeMessage } from '../wire/messages.js';
import { ElectionWatch } from './activity.js';
import { IdlePace } from './idle-pace.js';
import { Connections } from './members/connections.js';
import { decodeControlEntry } from './members/control-rules.js';
import { withLatencies } from './deadlines.js';
import { Detection } from './members/detection.js';
import { Effects } from './effects.js';
import { Handover, type TransferOutcome } from './members/handover.js';
import { type PeerFailure, Peers } from './members/peers.js';
import { progressEvent } from './plane-commands.js';
import { ReplicatedVm } from './replicated-vm.js';
import { FailoverClock } from './members/failover-clock.js';
import { SafetyChange } from './members/safety-change.js';
import { SharedMembership } from './members/shared-membership.js';
import { StorageLatency } from './members/storage-latency.js';
import type { StoreJobPorts } from './store-job.js';
import type { EngineOptions, EnginePorts } from './types.js';

/** Tags of periodic control messages, which do not need a prompt tick. */
const routineTags: readonly unknown[] = [
  mailTags.engine,
  mailTags.placement,
  mailTags.anchor,
  mailTags.verdict,
  mailTags.scrub,
];

export class ReplicaEngine {
  readonly core: Core;
  readonly vm: ReplicatedVm;
  readonly pace: IdlePace;
  readonly failovers = new FailoverClock();
  readonly safety: SafetyChange;
  readonly detection: Detection;
  readonly latency: StorageLatency;
  readonly membership: SharedMembership;
  private readonly effects: Effects;
  role: Role = 'backup';
  primary: NodeId | null = null;

  private readonly options: EngineOptions;
  private readonly ports: EnginePorts;
  readonly peers = new Peers();
  private readonly connections: Connections;
  private readonly elections: ElectionWatch;
  /** `recovering` of the hard state on disk, which is what a restart would find. */
  private storedRecovering: boolean;
  private leadingView = 0;
  private heartbeatAt = -1;
  /**
   * Whether the current batch of events has anything besides routine ones, such as reports that differ only
   * in their counters.
   */
  private hasNews = false;
  private readonly handover = new Handover(bounds.handoverOutcomeMs);
  private leaving: { readonly until: number; readonly reason: EndReason | null; resolve(): void } | null =
    null;
  private stopped = false;

  constructor(given: EngineOptions, ports: EnginePorts) {
    this.ports = ports;
    // This replica may have acknowledged a lease of any length before it restarted, so it waits for the
    // longest possible lease before it votes.
    const cautious = { ...given.core, ...longestWaits(given.core, given.adaptiveLease.ceilingMs) };
    this.core = new Core(cautious, given.hardState, ports.clock.now(), given.tail);
    this.storedRecovering = given.hardState.recovering;
    this.pace = new IdlePace(given.reportIntervalMs);
    this.elections = new ElectionWatch(given.core.self, ports.clock.now());
    const { plane, clock, log, store, unforcedMark } = ports;
    const { peers } = this;
    const step = (event: Event): void => this.step(event);
    const stopped = (): boolean => this.stopped;
    const view = (): number => this.core.status.view;
    const isReachable = (peer: NodeId): boolean => this.vm.roster.isReachable(peer);
    const storing: StoreJobPorts = { clock, log, stopped };
    this.latency = new StorageLatency({ plane, clock, peers, isReachable, step });
    this.membership = new SharedMembership(given, {
      ...storing,
      plane,
      peers,
      step,
      view,
      keepMembership: ports.keepMembership,
      left: (member) => this.exclude(member, 'MEMBER_REMOVED', 'it is no longer a member'),
    });
    const options = withLatencies(
      { ...given, core: this.membership.follow(given.core) },
      this.latency,
      () => this.detection.roundTrip.ms,
    );
    this.options = options;
    this.detection = new Detection(given.adaptiveLease, {
      plane,
      clock,
      log,
      peers,
      step,
      reportIntervalMs: given.reportIntervalMs,
      grantedLeaseMs: () => ledBy(this.safety.state).leaseMs,
      configured: () => waitedFor(this.safety.state),
    });
    this.vm = this.buildVm();
    this.safety = new SafetyChange(options, {
      ...storing,
      plane,
      peers,
      view,
      latency: this.latency,
      keepSafety: ports.keepSafety,
      markLogFsynced: ports.markLogFsynced,
      retimed: () => this.detection.apply(),
    });
    this.connections = new Connections(options, peers, {
      plane,
      clock,
      log,
      step,
      reconnect: ports.reconnect,
      suspect: (peer, at) => this.failovers.suspect(peer === this.primary, at),
      forgetGuest: (peer) => this.vm.onPeerLost(peer),
    });
    this.effects = new Effects({
      ...storing,
      plane,
      store,
      unforcedMark,
      step,
      onPersisted: ({ recovering }) => (this.storedRecovering = recovering),
      handover: this.handover,
      roster: this.vm.roster,
      keeper: this.vm.guest,
      onEntriesSkipped: () => ports.reader?.onEntriesSkipped(),
      role: (effect) => this.setRole(effect),
    });
    this.detection.apply();
    this.vm.start();
  }

  peerState(peer: NodeId): 'up' | 'down' | 'lost' {
    if (!this.peers.reaches(peer)) return 'down';
    return this.core.status.apart.includes(peer) ? 'lost' : 'up';
  }

  /** Whether the local guest is running, and its output reaches clients. */
  get serves(): boolean {
    return this.vm.guest.runs && !this.vm.isIsolated && this.ports.plane.progress().gate === 'open';
  }

  stop(): void {
    this.stopped = true;
    this.vm.stop();
    this.handover.end({ ok: false, to: null, reason: 'the replica stops' });
    const { leaving } = this;
    this.leaving = null;
    if (leaving === null) return;
    this.vm.leave(leaving.reason);
    leaving.resolve();
  }

  /**
   * Stops cleanly. The replica first waits a limited time for a moment at which stopping costs no protection,
   * so ticks must continue until the promise resolves. It then notifies the other members. `reason`
   * is why the guest ends with the replica; null: the next daemon may adopt it.
   */
  leave(reason: EndReason | null): Promise<void> {
    return new Promise((resolve) => {
      this.pace.wake(this.ports.clock.now());
      this.leaving = { until: this.ports.clock.now() + bounds.drainMs, reason, resolve };
      if (this.stopped || this.vm.drain()) this.stop();
    });
  }

  /** Resolves when no vote, setting, membership or cluster record is being stored. */
  async idle(): Promise<void> {
    for (const part of [this.effects, this.safety, this.membership, this.vm.record]) await part.idle();
  }

  // ---- incoming events

  onPeerUp(peer: NodeId, connection: Uint8Array, descriptor: Uint8Array): void {
    this.connections.make(peer, connection, descriptor);
    this.membership.onPeerUp(peer);
    this.safety.onPeerUp(peer);
    this.vm.record.onPeerUp(peer);
    this.vm.reportSoon();
  }

  /** Called when the control connection to the peer is back, and the fabric connection is still the same. */
  onPeerBack(peer: NodeId): void {
    this.connections.clearSuspicion(peer);
    this.vm.reportSoon();
  }

  /**
   * Called when the control connection to the peer is lost. That is only a hint: the fabric connection is
   * kept.
   */
  onPeerDown(peer: NodeId): void {
    this.pace.wake(this.ports.clock.now());
    this.connections.suspect(peer);
    // The peer may suspect this replica for the same reason, so show it some activity.
    this.vm.reportSoon();
  }

  /** Called when the peer has answered on another path, and is about to be reconnected over that path. */
  onPeerRerouting(peer: NodeId): void {
    const now = this.ports.clock.now();
    this.detection.silence.onRerouting(peer, now + bounds.pathReroutingMs);
    this.step({ type: 'peer-rerouting', now, node: peer, waitMs: bounds.pathReroutingMs });
  }

  /** Called when another host has replaced the peer. The old host is disconnected and ignored. */
  onPeerReplaced(peer: NodeId): void {
    this.exclude(peer, 'MEMBER_REPLACED', 'this member is being replaced by another host');
  }

  /** Called when a member is alive, but either side has refused the handshake. */
  onPeerRefused(peer: NodeId, code: PeerFailure['code'], detail: string): void {
    if (!this.peers.connected.has(peer))
      this.peers.refused(peer, { code, detail, at: this.ports.clock.now() });
  }

  /**
   * Handles a message from the side channel, which bypasses the fabric. Such a message does not show that the
   * fabric works, so it does not count as activity of the peer.
   */
  onUrgent(from: NodeId, bytes: Uint8Array): void {
    if (this.stopped || !this.peers.connected.has(from)) return;
    const now = this.ports.clock.now();
    if (bytes[0] === mailTags.consensus) return this.onConsensusMessage(from, bytes, now);
    if (bytes[0] !== mailTags.beat) return;
    this.detection.silence.onBeat(from, now);
    this.ports.plane.takeBeat(from, bytes);
  }

  onPlaneEvents(events: readonly PlaneEvent[]): void {
    this.hasNews = false;
    for (const event of events) {
      const isReport = event.type === 'mail' && event.bytes[0] === mailTags.engine;
      if (!isReport && event.type !== 'epoch-wrote' && event.type !== 'urgent') this.hasNews = true;
      if (isStreamEvent(event)) this.vm.onStreamEvent(event);
      else if (!this.stopped) this.onPlaneEvent(event);
    }
    const idle = this.pace.isIdle(this.ports.clock.now(), { heldSince: null });
    if (!this.stopped && (this.hasNews || !idle)) this.vm.react();
  }

  /** Must be called `pace.restMs` after the previous tick. */
  tick(): void {
    if (this.stopped) return;
    const now = this.ports.clock.now();
    if (this.leaving !== null && (now >= this.leaving.until || this.vm.drain())) return this.stop();
    this.ports.plane.tick();
    const progress = this.ports.plane.progress();
    this.observe(progress, now);
    const { pace } = this;
    const slept = pace.hasRested(now);
    if (this.maySleep()) pace.loadDetector.watch(now, progress);
    else pace.loadDetector.reset();
    const starved = this.vm.isCpuShort;
    if (progress.role === 'leading') this.watchBackups(now, progress);
    this.detection.tick(now, progress, {
      load: pace.loadDetector.load,
      sleepMs: pace.sleepMs,
      starved,
      alone: this.vm.roster.inSync.current?.members.length === 1,
      slept,
    });
    this.latency.tick(now, this.options.core.members);
    this.connections.tick(now, progress);
    this.suspectPaths(now);
    const leads = progress.role === 'leading' ? this.leadingView : null;
    this.safety.tick(now, leads, progress.forced);
    this.membership.tick(now, leads);
    if (!this.stopped) this.vm.tick(now, progress);
    this.step({ type: 'tick', now, slept });
    this.handover.tick(now, this.core.status.view, this.primary);
    const { leaseMs } = this.detection.waits;
    const { heldSince, stream, lagMs } = progress;
    pace.rest(now, { heldSince, stream, lagMs, electionAt: this.core.electionAt, leaseMs, starved });
  }

  /** Asks for a leadership transfer and waits for its outcome. */
  transferLeadership(to: NodeId | null): Promise<TransferOutcome> {
    const now = this.ports.clock.now();
    return this.handover.ask(to, () => this.step({ type: 'transfer', now, to }));
  }

  plannedTransfer(to: NodeId | null): Promise<TransferOutcome> {
    return this.vm.plannedTransfer(to, () => this.transferLeadership(to));
  }

  private buildVm(): ReplicatedVm {
    const { options, ports } = this;
    return new ReplicatedVm(options, {
      ...ports,
      guest: options.canRunGuest ? ports.guest : null,
      volumes: ports.volumes && this.latency.timed(ports.volumes),
      peers: this.peers,
      membership: this.membership,
      detection: this.detection,
      pace: this.pace,
      latency: this.latency,
      leaseMs: () => this.detection.waits.leaseMs,
      isDurable: () =>
        [this.safety.state.inForce, this.safety.state.next].every((one) => one?.durability !== 'memory'),
      now: () => ports.clock.now(),
      stopped: () => this.stopped,
      consensus: () => (this.storedRecovering ? { ...this.core.status, recovering: true } : this.core.status),
      step: (event) => this.step(event),
      fail: (why) => this.fail(why),
      recordDisruption: (record) => ports.activity?.({ type: 'disruption', record }),
      transferTo: async (member) => (await this.transferLeadership(member)).ok,
      isTransferringLeadership: () => this.handover.running,
      dropConnection: (peer, why) => this.connections.renew(peer, 'SYNC_ABANDONED', why),
    });
  }

  private watchBackups(now: number, progress: PlaneProgress): void {
    const { self, members, witnesses } = this.options.core;
    const servers = members.filter((node) => node !== self && !witnesses.includes(node));
    this.peers.recordActivity(progress);
    const inSync = this.vm.roster.inSync.current?.members ?? [];
    if (this.detection.watchBackups(progress, servers, inSync)) this.pace.wake(now);
  }

  /**
   * Reports silent peers, whose network path may have failed. The primary judges silence by the lease.
   * Backups exchange only reports, so they use the longer report timeout. While the primary is silent they
   * too use the lease, since they may have to hold an election.
   */
  private suspectPaths(now: number): void {
    const { peers, primary } = this;
    // Heartbeats are at most half a lease apart.
    const quietMs = 0.75 * this.detection.waits.leaseMs;
    const isQuiet = (peer: NodeId): boolean => !peers.isActiveSince(peer, now - quietMs);
    const byLease = this.role === 'primary' || (primary !== null && isQuiet(primary));
    for (const peer of peers.connected)
      if (byLease ? isQuiet(peer) : !this.vm.roster.receivesFrom(peer)) this.ports.suspectPath?.(peer);
  }

  /** Whether there is a primary, and all members are reachable. */
  private maySleep(): boolean {
    const { self, members } = this.options.core;
    const isHealthy = (peer: NodeId): boolean =>
      this.peers.isTrusted(peer) && this.vm.roster.isReachable(peer);
    return this.primary !== null && members.every((member) => member === self || isHealthy(member));
  }

  private exclude(peer: NodeId, code: PeerFailure['code'], why: string): void {
    this.vm.roster.holders.assumeNoGuest(peer);
    this.connections.drop(peer, code, why);
  }

  private observe(progress: PlaneProgress, now: number): void {
    const { heard } = progress;
    if (heard !== null && heard.at !== this.heartbeatAt) {
      this.heartbeatAt = heard.at;
      this.detection.onHeartbeat(heard.at, heard.stretch);
      this.failovers.onHeartbeat(heard.at);
      this.elections.heartbeat(heard.from, heard.at);
      this.step({ type: 'heard', now, view: heard.view, from: heard.from, at: heard.at });
    }
    this.step(progressEvent(now, progress));
  }

  private onPlaneEvent(event: Exclude<PlaneEvent, StreamEvent>): void {
    if (event.type === 'urgent') return this.ports.sendUrgent?.(event.peer, event.bytes);
    // A no-op entry only tests that the members store entries, so it needs no handling.
    if (event.type === 'control' && event.kind === entryKinds.noop) return;
    const now = this.ports.clock.now();
    const isSet = event.type === 'control' && event.kind === entryKinds.inSync;
    if (isSet && this.vm.roster.inSync.isRenewedBy(event.view, event.payload)) this.pace.requestTick();
    else if (event.type !== 'mail') this.pace.wake(now);
    switch (event.type) {
      case 'promised':
        this.detection.onHeartbeat(event.heartbeatAckedAt, event.stretch);
        this.vm.roster.bootable.committed(event.tail.commitOp);
        return this.step({ ...event, now });
      case 'following':
      case 'input-held':
      case 'surrendered':
        return this.step({ ...event, now });
      case 'leading':
        this.leadingView = event.view;
        this.vm.onLeading(event.view, event.startOp);
        this.failovers.leading(now);
        return this.step({ ...event, now });
      case 'mail':
        if (!this.peers.isCurrent(event.from, event.generation)) return;
        return this.onControlMessage(event.from, event.bytes, now);
      case 'control':
        if (event.kind === entryKinds.outputCheck) return this.vm.onEntry(event);
        this.ports.reader?.committed(event);
        return event.kind === entryKinds.safety ? this.onControlEntry(event) : this.vm.onEntry(event);
      case 'caught-up':
        this.failovers.caughtUp(event.at);
        return this.vm.onCaughtUp(event.view);
      case 'gate-opened':
        this.failovers.gateOpened(event.view, event.at);
        this.vm.onGateOpened();
        return this.ports.log('info', 'the gate is open', { view: event.view });
      case 'stream-broken':
      case 'feed-lost':
        if (this.peers.isCurrent(event.peer, event.generation)) this.connections.onBroken(event);
        return;
      case 'overdue':
        return this.pace.wasDue(event.at);
      case 'failed':
        return this.fail(event.why);
      default:
        return this.vm.onPlaneEvent(event);
    }
  }

  private onControlEntry(event: Extract<PlaneEvent, { type: 'control' }>): void {
    const entry = decodeControlEntry(event.payload, this.safety.committedDurability);
    if (entry?.type === 'safety') this.safety.onEntry(entry.change);
    if (entry?.type === 'membership') this.membership.learn(entry.membership);
    this.vm.onEntry(event, entry?.type === 'record' ? entry.record : null);
  }

  private onControlMessage(from: NodeId, bytes: Uint8Array, now: number): void {
    this.peers.recordMessage(from, now);
    if (!routineTags.includes(bytes[0])) this.pace.requestTick();
    if (bytes[0] === mailTags.consensus) return this.onConsensusMessage(from, bytes, now);
    if (this.vm.onMessage(from, bytes, now)) return;
    if (bytes[0] === mailTags.safety) return this.safety.onMessage(from, bytes);
    if (bytes[0] === mailTags.membership) return this.membership.onMessage(from, bytes);
    if (bytes[0] === mailTags.placement) return this.ports.onPlacementMessage?.(from, bytes);
    if (bytes[0] === mailTags.verdict) return this.ports.onVerdictMessage?.(from, bytes);
    if (bytes[0] === mailTags.scrub) return this.ports.onScrubMessage?.(from, bytes);
    const report = decodeGuestReport(bytes);
    if (report === null) return this.ports.log('warn', 'malformed control message', { from });
    if (!saysTheSame(report, this.peers.reports.get(from))) this.hasNews = true;
    this.detection.onReport(report, this.core.status.view);
    this.vm.onReport(from, report);
  }

  private onConsensusMessage(from: NodeId, bytes: Uint8Array, now: number): void {
    // The answer to a candidate depends on the last heartbeat, which may have arrived since the last tick.
    this.observe(this.ports.plane.progress(), now);
    const message = decodeMessage(bytes.subarray(1));
    if (message.type === 'malformed') return this.ports.log('warn', 'malformed control message', { from });
    if (message.type === 'timeout-now') {
      this.elections.invite(from, message.view);
      this.detection.onInvited(now);
    }
    this.step({ type: 'mail', now, from, message });
  }

  // ---- the core and its effects

  private step(event: Event): void {
    if (this.stopped || !this.effects.admits(event)) return;
    const effects: Effect[] = [];
    try {
      this.core.step(event, effects);
    } catch (error) {
      // Stop the replica: no caller may continue with a core whose invariant is broken.
      return this.fail(`INVARIANT_BROKEN ${messageOf(error)}`);
    }
    if (effects.length > 0) this.pace.wake(event.now);
    this.effects.run(effects);
  }

  private setRole(effect: Extract<Effect, { type: 'role' }>): void {
    const { role, view, primary, reason } = effect;
    if (role === 'candidate' && this.role !== 'candidate') this.failovers.candidate(this.ports.clock.now());
    if (role !== this.role || primary !== this.primary)
      this.ports.log('info', `role ${role}`, { view, primary, reason });
    this.role = role;
    this.primary = primary;
    const activity = this.elections.roleChanged(this.ports.clock.now(), role, view, reason);
    if (activity !== null) this.detection.observe(activity, view, this.core.status.transfer !== null);
    if (activity !== null) this.ports.activity?.(activity);
    this.vm.onPrimary(view, role === 'primary' ? this.options.core.self : primary);
  }

  private fail(why: string): void {
    if (this.stopped) return;
    this.stop();
    this.ports.fail(why);
  }
}
