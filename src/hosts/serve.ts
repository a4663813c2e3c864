/** One session of `falcon-host serve`: it answers a command's requests, and applies the VM's lock to each. */
import type { Readable, Writable } from 'node:stream';

import { errorReply, parseRequest, type Reply, type Request } from '../api/admin/protocol.js';
import { dispatch, type RequestSpec } from '../api/admin/request-table.js';
import { isRecord } from '../api/schema.js';
import { bounds } from '../lib/bounds.js';
import { ChunkReader } from '../lib/chunk-reader.js';
import { formatError } from '../lib/errors.js';
import { onExitAsync } from '../lib/on-exit.js';
import { DiskSession } from './disk-session.js';
import { effectOf } from './effects.js';
import { hostRequests, type HostHandlers, type HostParams } from './host-requests.js';
import { clusterIn } from './hosted.js';
import { LockFile } from './lock-file.js';
import { readContent, sendMessage } from './messages.js';
import type { Replicas } from './replica-requests.js';
import { SessionLock, whileLocked } from './session-lock.js';

export type SessionMethod = 'lock' | 'keep-lock' | 'unlock' | 'break-lock' | 'disk-session';

export class ServedSession {
  private readonly replicas: Replicas;
  private readonly lock = new SessionLock(() => this.endDiskSessions());
  /** By the name of the node. */
  private readonly diskSessions = new Map<string, DiskSession>();

  constructor(replicas: Replicas) {
    this.replicas = replicas;
  }

  /** The requests that keep state from one to the next. */
  get handlers(): Pick<HostHandlers, SessionMethod> {
    return {
      lock: ({ cluster, holder, overrides }) => this.lock.take(this.fileOf(cluster), holder, overrides),
      'keep-lock': ({ id }) => void this.lock.require(id),
      unlock: () => this.lock.end('the command has released it'),
      'break-lock': async ({ cluster, by }) => {
        const holder = await this.fileOf(cluster).break(by);
        return holder === undefined ? null : { holder };
      },
      'disk-session': (params) => this.callDiskSession(params),
    };
  }

  /** Returns when the input has ended, and the lock with it. Errors: those of an input that cannot be framed. */
  async serve(handlers: Partial<HostHandlers>, input: Readable, output: Writable): Promise<void> {
    const reader = new ChunkReader(input);
    await using _ = onExitAsync(() => this.lock.end('the connection has ended'));
    for (let line; (line = await reader.line(bounds.adminLineMaxBytes)) !== null;) {
      let request: Request;
      try {
        request = parseRequest(line);
      } catch (error) {
        sendMessage(output, errorReply(null, error));
        continue;
      }
      void this.answer(handlers, { ...request, params: await readContent(reader, request.params) }, output);
    }
  }

  private async answer(handlers: Partial<HostHandlers>, request: Request, output: Writable): Promise<void> {
    const { id, method } = request;
    try {
      const reply: Reply = {
        id,
        result: await this.perform(request, () => dispatch(hostRequests, handlers, request)),
      };
      sendMessage(output, reply, (hostRequests as Record<string, RequestSpec>)[method]!.isPacked);
    } catch (error) {
      sendMessage(output, errorReply(id, error));
    }
  }

  private async perform({ method, params }: Request, run: () => Promise<unknown>): Promise<unknown> {
    const effect = effectOf(method, params);
    const { lock, cluster } = isRecord(params) ? params : {};
    if (effect === 'read' || (effect === 'free' && lock === undefined)) return run();
    if (lock === undefined) return whileLocked(this.fileOf(clusterIn(cluster)), `(request ${method})`, run);
    if (method !== 'ask') return this.lock.guard(lock, run);
    // The daemon orders its own requests, and some take hours, so the next command does not wait for the reply.
    this.lock.require(lock);
    return run();
  }

  private fileOf(cluster: string): LockFile {
    return new LockFile(this.replicas.directoryOf(cluster));
  }

  private callDiskSession({ step, args, ...replica }: HostParams<'disk-session'>): unknown {
    const session = this.diskSessions.getOrInsertComputed(
      replica.node,
      () => new DiskSession(() => this.replicas.hostOf(replica)),
    );
    return (session[step] as (...args: readonly unknown[]) => unknown)(...args);
  }

  private async endDiskSessions(): Promise<void> {
    const sessions = [...this.diskSessions.values()];
    this.diskSessions.clear();
    const report = (error: unknown): void => this.replicas.say(formatError(error, 'falcon-host'));
    await Promise.all(sessions.map((session) => session.end().catch(report)));
  }
}
