/** Calls the methods of a member's `DiskSession` (disk-session.ts), through the command's session with its host. */
import type { NodeConfig } from '../api/config/config.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { Serial } from '../lib/serial.js';
import type { DiskSession } from './disk-session.js';
import { readingSteps } from './effects.js';
import type { HostSession } from './session.js';
import { sessionOf } from './sessions.js';

type Method = keyof DiskSession;

export class DiskLink {
  readonly node: NodeConfig;
  private readonly cluster: string;
  private readonly session: HostSession;
  private readonly calls = new Serial();
  /** The host's state of the session ends with this connection. */
  private connection: object | null = null;
  private hasChanged = false;
  private stagedBytes = 0;
  private failure: FalconError | null = null;

  constructor(place: ClusterPlace, node: NodeConfig) {
    this.node = node;
    this.cluster = place.config.cluster;
    this.session = sessionOf(place, node);
  }

  /** Errors: those of the method, HOST_UNREACHABLE, VERSION_MISMATCH, LOCK_LOST. */
  call<Name extends Method>(
    step: Name,
    ...args: Parameters<DiskSession[Name]>
  ): Promise<Awaited<ReturnType<DiskSession[Name]>>> {
    return this.calls.run(() => this.exchange(step, args)) as Promise<Awaited<ReturnType<DiskSession[Name]>>>;
  }

  /** Ends the session, and waits until its replica has resumed. Errors: as for `call`. */
  async close(): Promise<void> {
    if (this.hasChanged) await this.call('end');
  }

  private async exchange(step: Method, args: readonly unknown[]): Promise<unknown> {
    const { session, cluster, node } = this;
    if (this.connection !== null && this.connection !== session.connection)
      this.failure ??= this.named(new FalconError('HOST_UNREACHABLE', 'the connection has ended'));
    if (this.failure !== null) throw this.failure;
    this.hasChanged ||= !readingSteps.includes(step);
    if (step === 'write') this.stagedBytes += bounds.diskUpdateBatchBytes;
    // A host whose storage hangs must not keep the VM off.
    const writingMs = step === 'commit' ? Math.ceil(this.stagedBytes / bounds.diskUpdateMinBytesPerMs) : 0;
    try {
      const params = { cluster, node: node.name, step, args };
      const result = await session.request('disk-session', params, bounds.diskSessionCallMs + writingMs);
      this.connection = session.connection;
      return result;
    } catch (thrown) {
      const error = this.named(asFalconError(thrown));
      if (error.code === 'HOST_UNREACHABLE') this.failure = error;
      throw error;
    }
  }

  private named({ code, detail }: FalconError): FalconError {
    const { name: node } = this.node;
    if (code === 'METHOD_UNKNOWN')
      return new FalconError('VERSION_MISMATCH', `${node} has an earlier release; install this one there`, {
        node,
      });
    return new FalconError(code === 'DAEMON_TIMEOUT' ? 'HOST_UNREACHABLE' : code, `${node}: ${detail}`, {
      node,
    });
  }
}
