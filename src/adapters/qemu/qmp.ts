/**
 * A client of QEMU's monitor protocol on a stream that is connected already: requests go out with an id and come back
 * in any order, events in between. An answer that comes after a request's time limit is dropped.
 */
import { randomInt } from 'node:crypto';
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { Budget } from '../../lib/budget.js';
import { FalconError, isErrorCode, messageOf } from '../../lib/errors.js';

export interface QmpOptions {
  readonly greetingMs?: number;
  /** `Infinity`: no limit. */
  readonly requestMs?: number;
  readonly onEvent?: (name: string, data: unknown) => void;
  /** Other events may be dropped unparsed: a guest can cause some of them at any rate. */
  readonly events?: readonly string[];
  /** An earlier process has used the stream, and may have left it in the middle of a line in both directions. */
  readonly inherited?: boolean;
}

interface Pending {
  readonly command: string;
  readonly timer: NodeJS.Timeout | undefined;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: FalconError) => void;
}

interface Message {
  readonly QMP?: unknown;
  readonly id?: unknown;
  readonly return?: unknown;
  readonly error?: { readonly desc?: unknown };
  readonly event?: unknown;
  readonly data?: unknown;
}

const greeting = 'the greeting';

export class QmpClient {
  private readonly stream: Duplex;
  private readonly requestMs: number;
  private readonly onEvent: (name: string, data: unknown) => void;
  private readonly pending = new Map<number, Pending>();
  private readonly unwanted: RegExp | null;
  private readonly eventBytes = new Budget(bounds.qmpEventBytes);
  /** The capabilities are negotiated: requests may go out. */
  private readonly opened: Promise<unknown>;
  /** The capabilities have been negotiated. */
  isOpen = false;
  private nextId = 1;
  /** What comes before the answer to the first request is meant for the earlier process. */
  private skips: boolean;
  private unread: Buffer[] = [];
  private unreadBytes = 0;
  private ended: FalconError | null = null;

  constructor(stream: Duplex, options: QmpOptions = {}) {
    this.stream = stream;
    this.requestMs = options.requestMs ?? bounds.qmpRequestMs;
    this.onEvent = options.onEvent ?? ((): void => undefined);
    this.unwanted = options.events === undefined ? null : eventsOtherThan(options.events);
    stream.on('data', (chunk: Buffer) => {
      this.read(this.withoutUnwanted(chunk));
      const { waitMs } = this.eventBytes;
      if (waitMs === 0) return;
      stream.pause();
      setTimeout(() => stream.resume(), waitMs);
    });
    stream.once('error', (error) => this.end(messageOf(error)));
    stream.once('close', () => this.end('the connection has ended'));
    this.skips = options.inherited === true;
    this.opened = this.skips ? this.resync() : this.greet(options.greetingMs ?? bounds.qmpGreetingMs);
    this.opened.then(
      () => (this.isOpen = true),
      () => undefined,
    );
  }

  /**
   * Resolves with what the command returns. Errors: QMP_TIMEOUT, QMP_FAILED, and the codes that our own commands name
   * in their messages.
   */
  async execute(command: string, args: Readonly<Record<string, unknown>> = {}): Promise<unknown> {
    await this.opened;
    return this.request(command, args);
  }

  close(): void {
    this.end('it was closed');
  }

  /** The greeting is awaited like the reply to a request with id 0. */
  private async greet(limitMs: number): Promise<unknown> {
    await this.wait(0, greeting, limitMs);
    const answerMs = Math.max(limitMs, bounds.qmpRequestMs);
    return this.request('qmp_capabilities', {}, Math.min(this.requestMs, answerMs));
  }

  private resync(): Promise<unknown> {
    this.nextId = randomInt(2 ** 40, 2 ** 47);
    // No JSON has this byte, so QEMU's parser starts over.
    this.stream.write(Buffer.of(0xff, 0x0a));
    return this.request('query-status', {});
  }

  private request(
    command: string,
    args: Readonly<Record<string, unknown>>,
    limitMs = this.requestMs,
  ): Promise<unknown> {
    if (this.pending.size >= bounds.qmpPendingMaxRequests)
      return Promise.reject(
        new FalconError('QMP_FAILED', `${command}: ${this.pending.size} requests are waiting`),
      );
    const id = this.nextId++;
    const answer = this.wait(id, command, limitMs);
    if (this.ended === null)
      this.stream.write(`${JSON.stringify({ execute: command, arguments: args, id })}\n`);
    return answer;
  }

  private wait(id: number, command: string, limitMs: number): Promise<unknown> {
    if (this.ended !== null) return Promise.reject(this.ended);
    return new Promise((resolve, reject) => {
      const expire = (): void => {
        this.pending.delete(id);
        reject(new FalconError('QMP_TIMEOUT', `${command}: nothing within ${limitMs} ms`));
      };
      const timer = limitMs === Infinity ? undefined : setTimeout(expire, limitMs);
      this.pending.set(id, { command, timer, resolve, reject });
    });
  }

  private withoutUnwanted(chunk: Buffer): Buffer {
    if (this.unwanted === null) return chunk;
    const kept = chunk.toString('latin1').replace(this.unwanted, '');
    this.eventBytes.spend(chunk.length - kept.length);
    return Buffer.from(kept, 'latin1');
  }

  private read(chunk: Buffer): void {
    let rest = chunk;
    for (let end = rest.indexOf(10); end >= 0 && this.ended === null; end = rest.indexOf(10)) {
      const line = Buffer.concat([...this.unread, rest.subarray(0, end)]);
      this.unread = [];
      this.unreadBytes = 0;
      rest = rest.subarray(end + 1);
      if (line.length > bounds.qmpLineMaxBytes) return this.end('a line is too long');
      this.take(line.toString('utf8'));
    }
    if (rest.length === 0 || this.ended !== null) return;
    this.unread.push(rest);
    this.unreadBytes += rest.length;
    if (this.unreadBytes > bounds.qmpLineMaxBytes) this.end('a line is too long');
  }

  private take(line: string): void {
    this.skips &&= !line.includes(`"id": ${this.nextId - 1}`);
    if (this.skips || line.trim() === '') return;
    let message: Message;
    try {
      message = JSON.parse(line) as Message;
    } catch {
      return this.end('a line is no JSON');
    }
    if (typeof message !== 'object' || message === null) return this.end('a line is no object');
    if (typeof message.event === 'string') {
      this.eventBytes.spend(line.length);
      return this.onEvent(message.event, message.data);
    }
    const id = message.QMP !== undefined ? 0 : message.id;
    const request = typeof id === 'number' ? this.pending.get(id) : undefined;
    if (request === undefined || typeof id !== 'number') return; // too late
    this.pending.delete(id);
    clearTimeout(request.timer);
    if (message.error === undefined) request.resolve(message.return);
    else request.reject(refusal(request.command, message.error));
  }

  private end(why: string): void {
    if (this.ended !== null) return;
    const error = new FalconError('QMP_FAILED', why);
    this.ended = error;
    this.unread = [];
    for (const { timer, reject, command } of this.pending.values()) {
      clearTimeout(timer);
      reject(new FalconError('QMP_FAILED', `${command}: ${why}`));
    }
    this.pending.clear();
    this.stream.destroy();
  }
}

/** Matches whole lines, as QEMU formats them. */
function eventsOtherThan(names: readonly string[]): RegExp {
  return new RegExp(
    String.raw`^\{"timestamp": \{[^}]*\}, "event": "(?!(?:${names.join('|')})")[^\n]*\n`,
    'gm',
  );
}

/** Our own commands begin their messages with falcon, a code and the reason. */
function refusal(command: string, cause: { readonly desc?: unknown }): FalconError {
  const text = typeof cause.desc === 'string' ? cause.desc : 'no reason given';
  const [, code, detail] = /^falcon: ([A-Z_]+): ([^]*)$/.exec(text) ?? [];
  if (isErrorCode(code)) return new FalconError(code, detail);
  return new FalconError('QMP_FAILED', `${command}: ${text}`, { cause });
}
