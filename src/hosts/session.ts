/** The client of `falcon-host serve`. One session carries all requests of a command to one host. */
import { errorFrom, parseReply } from '../api/admin/protocol.js';
import type { RequestSpec } from '../api/admin/request-table.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../lib/errors.js';
import { onExit } from '../lib/on-exit.js';
import { monotonicMs } from '../lib/time.js';
import { Channel } from './channel.js';
import { effectOf } from './effects.js';
import { hostRequests, type HostInput, type HostMethod, type HostResult } from './host-requests.js';
import { readContent, sendMessage } from './messages.js';
import { endOfSsh, isDenial, serveWords, startSsh } from './ssh.js';

/** A login script may leave its last line unterminated, so the first reply can begin anywhere in a line. */
const firstReply = /\{"id":\d+,"(?:result|error)":.*/s;

/** Runs before each step. It returns the id of the lock that the step then carries, or throws to prevent the step. */
export type Fence = (session: HostSession) => Promise<string | undefined>;

export class HostSession {
  readonly destination: string;
  /** Since it was opened last. */
  hasAnswered = false;
  /** For a caller that polls: after the host has denied the login, requests fail for so long without another attempt. */
  deniedMs = 0;
  fence: Fence | null = null;
  private readonly waiting = new Map<number, PromiseWithResolvers<unknown>>();
  private readonly connect: () => Channel;
  private channel: Channel | null = null;
  private next = 1;
  private denial: { readonly error: FalconError; readonly until: number } | null = null;

  /** The first request connects. `connect`: another way to run `falcon-host serve`. */
  constructor(
    destination: string,
    connect = (): Channel => new Channel(destination, startSsh(destination, serveWords)),
  ) {
    this.destination = destination;
    this.connect = connect;
  }

  /** Identifies the present connection; null: there is none. */
  get connection(): object | null {
    return this.channel;
  }

  /** `signal`: aborts the request, but not the session. Errors: HOST_UNREACHABLE, DAEMON_TIMEOUT, those of the host. */
  async request<Method extends HostMethod>(
    method: Method,
    params: HostInput<Method>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<HostResult<Method>> {
    const lock =
      this.fence === null || effectOf(method, params) === 'read' ? undefined : await this.fence(this);
    if (this.denial !== null && monotonicMs() < this.denial.until) throw this.denial.error;
    signal?.throwIfAborted();
    const channel = (this.channel ??= this.open());
    const [id, reply] = [this.next++, Promise.withResolvers<unknown>()];
    const abort = (): void => reply.reject(asFalconError(signal?.reason));
    using _timer = setTimeout(
      () => reply.reject(new FalconError('DAEMON_TIMEOUT', `${this.destination}, ${timeoutMs} ms`)),
      timeoutMs + bounds.sshConnectMs,
    );
    signal?.addEventListener('abort', abort);
    this.waiting.set(id, reply);
    channel.setAwaited(true);
    using _ = onExit(() => {
      signal?.removeEventListener('abort', abort);
      this.waiting.delete(id);
      if (this.waiting.size === 0) this.channel?.setAwaited(false);
    });
    const isPacked = (hostRequests[method] as RequestSpec | undefined)?.isPacked;
    sendMessage(channel.input, { id, method, params: { ...params, lock } }, isPacked);
    return (await reply.promise) as HostResult<Method>;
  }

  /** Open requests fail. The next request connects again. */
  close(): void {
    const { channel } = this;
    this.end(new FalconError('HOST_UNREACHABLE', `${this.destination}: the session was aborted`));
    channel?.abort();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** Ends the session in order. It waits a moment for the program to exit, which a step under way may delay. */
  async finish(): Promise<void> {
    const { channel } = this;
    if (channel === null) return;
    const { promise, resolve } = Promise.withResolvers<unknown>();
    const late = setTimeout(resolve, bounds.adminRequestMs);
    channel.input.end();
    await Promise.race([channel.ended, promise]);
    clearTimeout(late);
  }

  private open(): Channel {
    this.hasAnswered = false;
    const channel = this.connect();
    void this.receive(channel)
      .catch((error: unknown) => {
        channel.abort();
        const why = `${this.destination} sent an invalid response (${messageOf(error)})`;
        return new FalconError('HOST_UNREACHABLE', why);
      })
      .then((error) => this.channel === channel && this.end(error));
    return channel;
  }

  /** Returns why the connection has ended. */
  private async receive({ reader, ended }: Channel): Promise<FalconError> {
    // The last line that the login shell has printed; null once replies have begun.
    let greeting: string | null = '';
    for (let line; (line = await reader.line(bounds.adminLineMaxBytes)) !== null;) {
      const text: string | undefined = greeting === null ? line : firstReply.exec(line)?.[0];
      greeting = text === undefined ? line.slice(0, bounds.logLineMaxChars) : null;
      if (text === undefined) continue;
      const reply = parseReply(text);
      if (typeof reply.id !== 'number') throw new FalconError('REQUEST_INVALID', 'a reply to nothing');
      this.hasAnswered = true;
      if ('error' in reply) this.waiting.get(reply.id)?.reject(errorFrom(reply.error));
      else {
        const result = await readContent(reader, reply.result);
        this.waiting.get(reply.id)?.resolve(result);
      }
    }
    const { detail } = (await ended) ?? endOfSsh(this.destination, 0, '');
    return new FalconError('HOST_UNREACHABLE', greeting ? `${detail} (${greeting})` : detail);
  }

  private end(error: FalconError): void {
    this.channel = null;
    if (!this.hasAnswered && isDenial(error.message))
      this.denial = { error, until: monotonicMs() + this.deniedMs };
    for (const { reject } of this.waiting.values()) reject(error);
  }
}
