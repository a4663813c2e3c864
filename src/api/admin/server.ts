/**
 * The server of the admin protocol.
 *
 * Only the socket's owner can connect, and may send any request. Still, no client may stall the daemon.
 * Connections, line length, requests in flight and time are all bounded, and a client that exceeds a bound
 * gets an error code and is disconnected.
 */
import { chmodSync, statSync, unlinkSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';

import { InvariantError } from '../../lib/assert.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, errnoOf, FalconError } from '../../lib/errors.js';
import { outsideJobs, SideJob, type Warn } from '../../lib/side-job.js';
import { adminRequests } from './admin-requests.js';
import { someoneListens } from './client.js';
import { errorReply, formatLine, LineSplitter, parseRequest, type Request } from './protocol.js';
import { dispatch, type HandlersOf } from './request-table.js';

export type AdminHandlers = Partial<HandlersOf<typeof adminRequests>>;

export interface AdminServer {
  /** Stops listening, drops all clients, removes the socket. May be called again. */
  close(): Promise<void>;
}

export interface AdminServerOptions {
  /** For tests: how long a client may take to send a line or to read a reply. */
  readonly slowMs?: number;
  /** How long a connection may have no request under way. */
  readonly idleMs?: number;
  /** No request is read before this resolves. */
  readonly ready?: Promise<void>;
  /** Gets the server's own failures. A handler's error goes to its client. */
  readonly warn?: Warn;
}

/**
 * Listens on the Unix socket `path`, mode 0600. A socket file that a dead daemon left is replaced, so the
 * caller must hold the node's lock. Errors: ALREADY_RUNNING if a live daemon has it.
 */
export async function startAdminServer(
  path: string,
  handlers: AdminHandlers,
  options: AdminServerOptions = {},
): Promise<AdminServer> {
  await removeStaleSocket(path);
  const connections = new Set<Connection>();
  const { slowMs = bounds.adminSlowMs, idleMs = bounds.adminIdleMs, warn = (): void => undefined } = options;
  const job = new SideJob('admin requests', warn, bounds.operatorJobTime);
  const server = createServer((socket) =>
    job.run(() => {
      const connection = new Connection(socket, handlers, job, slowMs);
      if (admit(connection, connections))
        void Promise.resolve(options.ready).then(() => connection.start(idleMs));
    }),
  );
  await listen(server, path);
  server.on('error', (error) => job.fail(error));
  chmodSync(path, 0o600);
  return closer(server, path, connections, job);
}

/** Removes a socket without a listener. Errors: ALREADY_RUNNING if it has one. */
export async function removeStaleSocket(path: string): Promise<void> {
  const found = statSync(path, { throwIfNoEntry: false });
  if (found === undefined) return;
  if (!found.isSocket()) throw new FalconError('ALREADY_RUNNING', `${path} is no socket; remove it`);
  if (await someoneListens(path)) throw new FalconError('ALREADY_RUNNING', `a daemon answers on ${path}`);
  unlinkSync(path);
}

function listen(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen(path, () => {
      server.removeListener('error', reject);
      resolve();
    });
  });
}

function closer(server: Server, path: string, connections: Set<Connection>, job: SideJob): AdminServer {
  const socketFile = statSync(path);
  let closing: Promise<void> | null = null;
  async function close(): Promise<void> {
    job.stop();
    // If this socket was removed by hand, the path may now be another daemon's.
    const current = statSync(path, { throwIfNoEntry: false });
    const stopped = new Promise<void>((resolve) => server.close(() => resolve()));
    for (const connection of connections) connection.drop();
    await stopped;
    if (current?.ino === socketFile.ino) removeIfThere(path);
  }
  return {
    close() {
      closing ??= close();
      return closing;
    },
  };
}

function removeIfThere(path: string): void {
  try {
    unlinkSync(path);
  } catch (error) {
    if (errnoOf(error) !== 'ENOENT') throw error;
  }
}

function admit(connection: Connection, connections: Set<Connection>): boolean {
  if (connections.size >= bounds.adminConnectionsMax) {
    connection.refuse(new FalconError('ADMIN_BUSY', `${bounds.adminConnectionsMax} connections are open`));
    return false;
  }
  connections.add(connection);
  connection.socket.once('close', () => connections.delete(connection));
  return true;
}

/** One client: requests are answered one after the other, and reading stops while one is being answered. */
class Connection {
  readonly socket: Socket;
  private readonly job: SideJob;
  private readonly handlers: AdminHandlers;
  private readonly slowMs: number;
  private readonly splitter = new LineSplitter();
  private readonly lines: string[] = [];
  private answering = false;
  private slowTimer: NodeJS.Timeout | null = null;

  constructor(socket: Socket, handlers: AdminHandlers, job: SideJob, slowMs: number) {
    this.job = job;
    this.socket = socket;
    this.handlers = handlers;
    this.slowMs = slowMs;
    // A client that disconnects early is no error of the server. 'close' follows.
    socket.on('error', () => undefined);
  }

  start(idleMs: number): void {
    this.socket.setTimeout(idleMs).on('timeout', () => {
      // A resync may take hours. Its answer starts the timer again.
      if (!this.answering && this.socket.writable)
        this.refuse(new FalconError('REQUEST_SLOW', 'the connection was idle'));
    });
    this.socket.on('data', (chunk: Buffer) => this.job.run(() => this.onData(chunk)));
    this.socket.once('close', () => this.stopTimer());
  }

  drop(): void {
    this.socket.destroy();
  }

  /** Sends the error, and closes the connection. */
  refuse(error: FalconError): void {
    this.stopTimer();
    this.socket.removeAllListeners('data');
    this.socket.end(formatLine(errorReply(null, error)));
    // Further input is discarded for a limited time, so that a reset does not destroy the error reply.
    this.socket.resume();
    this.socket.setTimeout(this.slowMs, () => this.socket.destroy());
    setTimeout(() => this.socket.destroy(), this.slowMs).unref();
  }

  private onData(chunk: Buffer): void {
    try {
      this.lines.push(...this.splitter.take(chunk));
    } catch (error) {
      this.refuse(asFalconError(error));
      return;
    }
    if (this.lines.length > bounds.adminPendingMaxRequests) {
      this.refuse(
        new FalconError('REQUEST_TOO_LARGE', `more than ${bounds.adminPendingMaxRequests} requests at once`),
      );
      return;
    }
    if (!this.splitter.partial) this.stopTimer();
    else
      this.slowTimer ??= setTimeout(
        () => this.refuse(new FalconError('REQUEST_SLOW', 'a line was not finished')),
        this.slowMs,
      );
    void this.answerLines();
  }

  private async answerLines(): Promise<void> {
    if (this.answering) return;
    this.answering = true;
    this.socket.pause();
    for (
      let line = this.lines.shift();
      line !== undefined && !this.socket.destroyed;
      line = this.lines.shift()
    ) {
      await this.job.turn();
      const { reply, wrong } = await this.job.charge(() => this.answer(line));
      if (wrong !== null) {
        this.refuse(wrong);
        return;
      }
      if (!(await this.send(reply))) return;
    }
    this.answering = false;
    this.socket.resume();
  }

  /** `wrong`: the line was not a request, so the rest of the stream cannot be trusted. */
  private async answer(line: string): Promise<{ reply: string; wrong: FalconError | null }> {
    let request: Request;
    try {
      request = parseRequest(line);
    } catch (error) {
      return { reply: '', wrong: asFalconError(error) };
    }
    try {
      // What a handler starts in the engine is no part of this job.
      const result = await outsideJobs(() => dispatch(adminRequests, this.handlers, request));
      return { reply: this.job.charge(() => formatLine({ id: request.id, result })), wrong: null };
    } catch (error) {
      if (error instanceof InvariantError) this.job.fail(error);
      return { reply: formatLine(errorReply(request.id, error)), wrong: null };
    }
  }

  /** False if the client does not take the answer. */
  private send(reply: string): Promise<boolean> {
    if (this.socket.destroyed) return Promise.resolve(false);
    if (this.socket.write(reply)) return Promise.resolve(true);
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        this.socket.destroy();
        resolve(false);
      }, this.slowMs);
      const done = (taken: boolean): void => {
        clearTimeout(timer);
        resolve(taken);
      };
      this.socket.once('drain', () => done(true));
      this.socket.once('close', () => done(false));
    });
  }

  private stopTimer(): void {
    if (this.slowTimer !== null) clearTimeout(this.slowTimer);
    this.slowTimer = null;
  }
}
