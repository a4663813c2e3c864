/** The host of one replica, through a session with `falcon-host serve` there. */
import type { HostFacts } from '../adapters/host-facts.js';
import type { AdminInput, AdminMethod, AdminResult } from '../api/admin/admin-requests.js';
import type { CallOptions } from '../api/admin/client.js';
import { type ClusterConfig, parseConfig } from '../api/config/config.js';
import { type ConsoleConnection, type ConsoleRequest, requestConsole } from '../api/admin/console.js';
import type { EventRecord } from '../api/admin/events.js';
import type { DiskPlacement } from '../api/directory/disk-placement.js';
import { hexOf, type SecretState, type SecretStep } from '../api/directory/secret.js';
import type { Shape, ShapeOrder } from '../api/directory/vm-shape.js';
import { bounds, type Bounds } from '../lib/bounds.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import { errorAt } from '../lib/errors.js';
import type { Finding } from '../lib/finding.js';
import { consoleThere } from './console-link.js';
import { cpuThere } from './cpu-host.js';
import type { HostInput, HostMethod, HostResult } from './host-requests.js';
import type { Build, DaemonFate, ExaminedHost, Host, MoveTrial, NotedDisks, StoredTargets } from './host.js';
import type { PortProbeStep } from './port-probe.js';
import type { RdmaEndpoint, RdmaProbeStep } from './rdma-probe.js';
import type { HostSession } from './session.js';
import type { StopCondition } from './stop-condition.js';
import { noNeeds } from './trial/needs.js';

export class RemoteHost implements Host {
  private readonly session: HostSession;
  private readonly bounds: Bounds;
  private readonly replica: { readonly cluster: string; readonly node: string };
  private readonly examined: HostInput<'facts'>;

  constructor(
    session: HostSession,
    cluster: string,
    node: string,
    own: Bounds = bounds,
    planned?: ClusterConfig,
  ) {
    this.session = session;
    this.bounds = own;
    this.replica = { cluster, node };
    this.examined = { cluster, node, ...(planned && { planned }) };
  }

  async ask<Method extends AdminMethod>(
    method: Method,
    params?: AdminInput<Method>,
    options: CallOptions = {},
  ): Promise<AdminResult<Method>> {
    const timeoutMs = options.timeoutMs ?? this.bounds.adminRequestMs;
    const forwarded = { ...this.replica, method, params: params ?? {}, timeoutMs };
    return (await this.request('ask', forwarded, timeoutMs, options.signal)) as AdminResult<Method>;
  }

  console(request: ConsoleRequest): Promise<ConsoleConnection> {
    const stream = consoleThere(this.session.destination, this.replica.cluster);
    return requestConsole(stream, request, bounds.sshConnectMs + this.bounds.adminSlowMs);
  }

  fate(): Promise<DaemonFate> {
    return this.request('fate', this.replica);
  }

  journal(): Promise<readonly EventRecord[]> {
    return this.request('journal', this.replica);
  }

  start(): Promise<boolean> {
    return this.request('start', this.replica, this.bounds.hostStartMs);
  }

  async restart(condition: StopCondition): Promise<void> {
    await this.request('restart', { ...this.replica, condition }, this.bounds.hostStartMs);
  }

  stop(condition: StopCondition): Promise<boolean> {
    return this.request('stop', { ...this.replica, condition }, this.bounds.hostStopMs);
  }

  clearArchive(): Promise<boolean> {
    return this.request('clear-backup', this.replica, this.bounds.hostStopMs);
  }

  disks(): Promise<NotedDisks> {
    return this.request('disks', this.replica, bounds.hostFactsMs);
  }

  targets(): Promise<StoredTargets> {
    return this.request('targets', this.replica);
  }

  destroy(step: 'check' | 'remove'): Promise<readonly string[]> {
    return this.request('destroy', { ...this.replica, step }, bounds.hostRemoveMs);
  }

  checkShape(shape: Shape | null): Promise<ShapeOrder | null> {
    return this.request('check-shape', { ...this.replica, shape }, bounds.hostFactsMs);
  }

  rehearseDiskMove(to: DiskPlacement): Promise<MoveTrial> {
    return this.request('rehearse-disk-move', { ...this.replica, ...to }, 2 * bounds.hostFactsMs);
  }

  async switchDisks(to: DiskPlacement, judgedAfter: number): Promise<void> {
    await this.request('switch-disks', { ...this.replica, ...to, judgedAfter }, bounds.hostFactsMs);
  }

  planning(config: ClusterConfig): ExaminedHost {
    return new RemoteHost(this.session, this.replica.cluster, this.replica.node, this.bounds, config);
  }

  tryStart(needs = noNeeds): Promise<Finding[]> {
    return this.request('try-start', { ...this.examined, ...needs }, 2 * bounds.hostFactsMs);
  }

  facts(): Promise<HostFacts> {
    return this.request('facts', this.examined, bounds.hostFactsMs);
  }

  probeRdma(step: RdmaProbeStep): Promise<RdmaEndpoint | null> {
    return this.request('rdma-probe', { ...this.examined, ...step }, bounds.hostFactsMs);
  }

  probePort(step: PortProbeStep): Promise<string | null> {
    return this.request('port-probe', { ...this.examined, ...step }, bounds.hostFactsMs);
  }

  secrets(): Promise<SecretState> {
    return this.request('secrets', this.replica);
  }

  async changeSecret(step: SecretStep, secret: Uint8Array): Promise<void> {
    await this.request('change-secret', { ...this.replica, step, secret: hexOf(secret) });
  }

  async config(): Promise<ClusterConfig> {
    return parseConfig(await this.request('config', this.replica));
  }

  async configure(config: ClusterConfig, expected: ClusterConfig): Promise<void> {
    await this.request('configure', { ...this.replica, config, expected });
  }

  installed(): Promise<Build> {
    return this.request('installed', this.replica);
  }

  cpu(spec: CpuSpec): Promise<CpuReport> {
    return cpuThere(this.session, spec);
  }

  private request<Method extends HostMethod>(
    method: Method,
    params: HostInput<Method>,
    timeoutMs: number = this.bounds.adminSlowMs,
    signal?: AbortSignal,
  ): Promise<HostResult<Method>> {
    return this.session.request(method, params, timeoutMs, signal).catch((error: unknown) => {
      throw errorAt(this.replica.node, error);
    });
  }
}
