/** Another machine, as that of one replica: what is asked of it is done there by `falcon-host`. */
import type { HostFacts } from '../adapters/host-facts.js';
import type { CallOptions } from '../api/client.js';
import { parseConfig } from '../api/config.js';
import type { ClusterConfig } from '../api/config.js';
import type { AdminMethod } from '../api/protocol.js';
import { bounds } from '../lib/bounds.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import { asFalconError } from '../lib/errors.js';
import { cpuThere } from './cpu-host.js';
import type { Build, DaemonFate, Host } from './host.js';
import type { RdmaEndpoint, RdmaProbeStep } from './rdma-probe.js';
import type { HostRequests } from './requests.js';
import type { SshSession } from './ssh.js';

export class RemoteHost implements Host {
  private readonly session: SshSession;
  private readonly cluster: string;
  private readonly node: string;

  constructor(session: SshSession, cluster: string, node: string) {
    this.session = session;
    this.cluster = cluster;
    this.node = node;
  }

  ask(method: AdminMethod, params: unknown = {}, options: CallOptions = {}): Promise<unknown> {
    const timeoutMs = options.timeoutMs ?? bounds.adminRequestMs;
    return this.request('ask', timeoutMs, { method, params, timeoutMs }, options.signal);
  }

  async fate(): Promise<DaemonFate> {
    return (await this.request('fate')) as DaemonFate;
  }

  async start(): Promise<boolean> {
    return (await this.request('start', bounds.hostStartMs)) as boolean;
  }

  async restart(): Promise<void> {
    await this.request('restart', bounds.hostStartMs);
  }

  async stop(): Promise<boolean> {
    return (await this.request('stop', bounds.hostStopMs)) as boolean;
  }

  async clearBackup(): Promise<boolean> {
    try {
      return (await this.request('clear-backup', bounds.hostStopMs)) as boolean;
    } catch (error) {
      // An older release has no snapshots to leave behind.
      if (asFalconError(error).code === 'METHOD_UNKNOWN') return true;
      throw error;
    }
  }

  async facts(): Promise<HostFacts> {
    return (await this.request('facts', bounds.hostFactsMs)) as HostFacts;
  }

  async probeRdma(step: RdmaProbeStep): Promise<RdmaEndpoint | null> {
    return (await this.request('rdma-probe', bounds.hostFactsMs, step)) as RdmaEndpoint | null;
  }

  async config(): Promise<ClusterConfig> {
    return parseConfig(await this.request('config'));
  }

  async configure(config: ClusterConfig): Promise<void> {
    await this.request('configure', bounds.adminSlowMs, { config });
  }

  async installed(): Promise<Build> {
    return (await this.request('installed')) as Build;
  }

  cpu(spec: CpuSpec): Promise<CpuReport | null> {
    return cpuThere(this.session, spec);
  }

  private request(
    what: keyof HostRequests,
    timeoutMs: number = bounds.adminSlowMs,
    more = {},
    signal?: AbortSignal,
  ): Promise<unknown> {
    return this.session.request(what, { cluster: this.cluster, node: this.node, ...more }, timeoutMs, signal);
  }
}
