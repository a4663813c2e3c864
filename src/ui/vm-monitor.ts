/**
 * Polls one VM and keeps the results. Requests read what is kept, so more open pages put no more load on the replicas, and
 * a host that hangs delays no response.
 */
import type { Duplex } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';

import { openPlace } from '../api/directory/cluster.js';
import { type OpenCluster, withHosts } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { formatDuration } from '../lib/units.js';
import { openConsole } from '../operations/observe/console.js';
import { examineHealth } from '../operations/observe/health.js';
import { leaderOf } from '../operations/observe/survival.js';
import { readLatencies } from '../operations/observe/latency.js';
import { findAll } from '../operations/moved.js';
import { primaryOf } from '../operations/replicas.js';
import { vmTimeline } from '../operations/observe/timeline.js';
import { transferLeadership } from '../operations/lifecycle/transfer-leader.js';
import { LatencySeries } from './latency-series.js';
import { RecentEvents } from './recent-events.js';
import { listPointsOf, RecentPoints } from './recent-points.js';
import type { VmBackend } from './route.js';
import type {
  ActionInputs,
  ActionName,
  ActionView,
  LatencyView,
  PointsView,
  TimelineView,
  TransferResult,
  UsageView,
  VmView,
} from './schemas.js';
import { SharedConsole } from './shared-console.js';
import { UsageSeries } from './usage-series.js';
import { operationsOn, VmActions } from './vm-actions.js';
import { type Observation, unknown, type VmIdentity, vmView } from './vm-view.js';

interface Connection {
  readonly cluster: OpenCluster;
  readonly events: RecentEvents;
  readonly points: RecentPoints;
}

export class VmMonitor implements VmBackend {
  readonly identity: VmIdentity;
  readonly console = new SharedConsole((say) => openConsole(this.connect().cluster, 'serial', { say }));
  private readonly actions: VmActions;
  private readonly now: () => number;
  private readonly series = new LatencySeries();
  private readonly usageSeries = new UsageSeries();
  private readonly running = new Set<string>();
  private connection: Connection | null = null;
  private observation: Observation = unknown(null, 'the replicas have not been polled yet');
  /** When the poll for the observation began. */
  private observedAt: number;

  /** `now`: monotonic milliseconds. */
  constructor(identity: VmIdentity, now: () => number) {
    this.identity = identity;
    this.actions = new VmActions(operationsOn(identity.directory));
    this.now = now;
    this.observedAt = now();
  }

  /** Starts each poll whose predecessor has ended. Never rejects. */
  async poll(): Promise<void> {
    await Promise.all([
      this.alone('status', () => this.pollStatus()),
      this.alone('latency', () => this.pollLatency()),
    ]);
  }

  view(): VmView {
    const ageMs = this.now() - this.observedAt;
    if (ageMs <= bounds.uiStaleMs) return vmView(this.identity, this.observation, this.actions.last);
    const reason = `the last status is ${formatDuration(ageMs)} old`;
    return vmView(this.identity, unknown(this.observation.config, reason), this.actions.last);
  }

  timeline(): Promise<TimelineView> {
    return this.connect().events.read(delay(bounds.uiPollMs, null, { ref: false }));
  }

  points(): Promise<PointsView> {
    const { repository, last } = this.observation.bearer?.schedule ?? {};
    const { startedAt, state } = this.actions.last ?? {};
    const version = JSON.stringify([repository, last?.startedAt, startedAt, state]);
    return this.connect().points.read(version, delay(bounds.uiPollMs, null, { ref: false }));
  }

  latency(): LatencyView {
    return { now: new Date().toISOString(), points: this.series.points, error: this.series.error };
  }

  usage(): UsageView {
    return { now: new Date().toISOString(), points: this.usageSeries.points };
  }

  transferLeader(to: string | null): Promise<TransferResult> {
    return transferLeadership(this.connect().cluster, to);
  }

  /** Errors: those of `connect`, so that it never acts on another VM in the same directory. */
  begin<Name extends ActionName>(name: Name, input: ActionInputs[Name]): ActionView {
    this.connect();
    return this.actions.begin(name, input);
  }

  async openDisplay(viewOnly: boolean): Promise<Duplex> {
    return await openConsole(this.connect().cluster, 'vnc', { say: () => undefined }, { viewOnly });
  }

  private async alone(name: string, poll: () => Promise<void>): Promise<void> {
    if (this.running.has(name)) return;
    this.running.add(name);
    await poll();
    this.running.delete(name);
  }

  /** Keeps the SSH sessions for as long as the configuration is the same. Errors: those of openPlace. */
  private connect(): Connection {
    const place = openPlace(this.identity.directory);
    const { cluster: name, nodes } = place.config;
    if (name !== this.identity.cluster)
      throw new FalconError('NOT_INITIALISED', `${name} has replaced ${this.identity.cluster} there`);
    if (this.connection !== null && isDeepStrictEqual(this.connection.cluster.config, place.config))
      return this.connection;
    const cluster = withHosts(place, bounds.uiDeniedSshMs);
    const timelines = nodes.map(
      ({ name: node }) => [node, vmTimeline(cluster, { node, since: null })] as const,
    );
    const points = new RecentPoints(() => listPointsOf(cluster), this.now);
    this.connection = { cluster, points, events: new RecentEvents(new Map(timelines), this.now) };
    return this.connection;
  }

  private async pollStatus(): Promise<void> {
    const startedAt = this.now();
    try {
      const { place, rows } = await findAll(this.connect().cluster, bounds.uiHostMs);
      const examination = await examineHealth(place, rows);
      this.observation = { config: place.config, rows, ...examination };
      const { bearer } = examination;
      if (bearer?.usage !== undefined) this.usageSeries.add(new Date(), leaderOf(bearer), bearer.usage);
    } catch (error) {
      const { code, message } = asFalconError(error);
      this.observation = unknown(this.observation.config, `${code}: ${message}`);
    }
    this.observedAt = startedAt;
  }

  private async pollLatency(): Promise<void> {
    const primary = primaryOf(this.observation.rows);
    if (primary === null)
      return this.series.miss({ code: 'NOT_PRIMARY', message: 'no primary responds here' });
    try {
      const latencies = await readLatencies(this.connect().cluster, primary.node);
      this.series.add({ at: new Date(), primary: primary.node, view: primary.view, latencies });
    } catch (error) {
      this.series.miss(asFalconError(error));
    }
  }
}
