/** The client of the admin protocol: one request, one reply. */
import { connect } from 'node:net';

import { bounds } from '../../lib/bounds.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import type { AdminInput, AdminMethod, AdminResult } from './admin-requests.js';
import { errorFrom, formatLine, LineSplitter, parseReply } from './protocol.js';
import type { ReplicaStatus } from './status.js';

export interface CallOptions {
  readonly timeoutMs?: number;
  /** Aborts the call, which then fails with the signal's reason. */
  readonly signal?: AbortSignal;
}

/**
 * Asks the daemon behind the socket `path`. Errors: DAEMON_UNREACHABLE, DAEMON_TIMEOUT, and what the daemon
 * answers.
 */
export async function callDaemon<Method extends AdminMethod>(
  path: string,
  method: Method,
  params?: AdminInput<Method>,
  options: CallOptions = {},
): Promise<AdminResult<Method>> {
  return (await exchange(path, method, params ?? {}, options)) as AdminResult<Method>;
}

function exchange(path: string, method: string, params: unknown, options: CallOptions): Promise<unknown> {
  const timeoutMs = options.timeoutMs ?? bounds.adminRequestMs;
  const splitter = new LineSplitter();
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    const timer = setTimeout(
      () => finish(new FalconError('DAEMON_TIMEOUT', `${path}, ${timeoutMs} ms`)),
      timeoutMs,
    );
    options.signal?.addEventListener('abort', () => finish(asFalconError(options.signal?.reason)), {
      once: true,
    });
    function finish(error: FalconError | null, result?: unknown): void {
      clearTimeout(timer);
      socket.destroy();
      if (error === null) resolve(result);
      else reject(error);
    }
    socket.once('connect', () => socket.write(formatLine({ id: 1, method, params })));
    socket.once('error', (error) =>
      finish(new FalconError('DAEMON_UNREACHABLE', messageOf(error), { cause: error })),
    );
    socket.once('close', () =>
      finish(new FalconError('DAEMON_UNREACHABLE', `${path}: closed before it answered`)),
    );
    socket.on('data', (chunk: Buffer) => {
      try {
        const line = splitter.take(chunk)[0];
        if (line === undefined) return;
        const reply = parseReply(line);
        if ('error' in reply) finish(errorFrom(reply.error));
        else finish(null, reply.result);
      } catch (error) {
        finish(new FalconError('DAEMON_UNREACHABLE', `${path}: ${messageOf(error)}`, { cause: error }));
      }
    });
  });
}

export function fetchStatus(path: string, options: CallOptions = {}): Promise<ReplicaStatus> {
  return callDaemon(path, 'status', {}, options);
}

/** Whether any process accepts connections on the socket `path`, even if it is busy. */
export function someoneListens(path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', (error) => {
      const errno = errnoOf(error);
      if (errno === 'ECONNREFUSED' || errno === 'ENOENT' || errno === 'ENOTSOCK') resolve(false);
      // A full backlog means that a listener exists, but is not accepting.
      else if (errno === 'EAGAIN') resolve(true);
      else reject(new FalconError('DAEMON_UNREACHABLE', messageOf(error), { cause: error }));
    });
  });
}
