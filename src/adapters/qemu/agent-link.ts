/**
 * Matches the guest agent's replies to requests, for every agent from QEMU 2.5 on.
 *
 * Agents before 4.0 drop or refuse a request's `id`, but all serve one request at a time, in order. So each request
 * follows a sync: a command whose reply repeats a random number. The next reply after that one is the request's.
 * Whatever arrives earlier is a late reply, or one to the previous primary.
 */
import { randomInt } from 'node:crypto';
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { monotonicMs } from '../../lib/time.js';
import type { Reply } from './agent-replies.js';

export interface AgentCommand {
  readonly execute: string;
  readonly arguments?: Readonly<Record<string, unknown>> | undefined;
}

/** `unsent`: the agent has not got the request, and will not. `unanswered`: it may have run, or may still run. */
export type Outcome = Reply | 'unsent' | 'unanswered';

interface Exchange {
  /** null: the sync alone. */
  readonly command: AgentCommand | null;
  isSent: boolean;
  end(outcome: Outcome): void;
}

/** No JSON has this byte, so the agent's parser starts over. */
const parserReset = Buffer.of(0xff, 0x0a);

/** A guest's owner can turn these off. The last resort is an unknown command, whose error repeats its name. */
const syncCommands = ['guest-sync-delimited', 'guest-sync'];

export class AgentLink {
  private readonly socket: Duplex;
  /** The first is in progress. */
  private readonly queue: Exchange[] = [];
  private syncsRefused = 0;
  private nonce = 0;
  /** When the first of the syncs that are unanswered was sent, or the parser was last reset; null: there is none. */
  private waitingSince: number | null = null;
  private probeAt = 0;

  constructor(socket: Duplex) {
    this.socket = socket;
    socket.once('close', () => {
      for (const exchange of this.queue.toReversed()) exchange.end(failureOf(exchange));
    });
  }

  get isIdle(): boolean {
    return this.queue.length === 0;
  }

  get isBacklogged(): boolean {
    return this.socket.writableLength > bounds.agentBacklogMaxBytes;
  }

  /** `limitMs` includes the wait for earlier requests. */
  request(command: AgentCommand | null, limitMs: number): Promise<Outcome> {
    if (this.socket.destroyed) return Promise.resolve('unsent');
    return new Promise((resolve) => {
      const timer = setTimeout(() => exchange.end(failureOf(exchange)), limitMs);
      const exchange: Exchange = {
        command,
        isSent: false,
        end: (outcome) => {
          clearTimeout(timer);
          const place = this.queue.indexOf(exchange);
          this.queue.splice(place, 1);
          resolve(outcome);
          if (place === 0 && !this.isIdle) this.sync();
        },
      };
      if (this.queue.push(exchange) === 1) this.sync();
    });
  }

  /** Sends at once, ahead of the waiting requests. Its reply is ignored. */
  send(command: AgentCommand): void {
    this.write(command);
    // Its reply would follow that of the sync in progress.
    if (this.queue[0]?.isSent === false) this.sync();
  }

  take(reply: Reply): void {
    const [exchange] = this.queue;
    if (exchange === undefined) return;
    const isSync = reply.return === this.nonce || reply.error?.desc.includes(String(this.nonce)) === true;
    // The agent has gone on to the probe, so the request's reply is lost.
    if (exchange.isSent) return exchange.end(isSync ? 'unanswered' : reply);
    if (isSync) return this.onSync(exchange, reply);
    const refused = syncCommands[this.syncsRefused];
    if (refused === undefined || reply.error?.desc.split(/[^\w-]/).includes(refused) !== true) return;
    this.syncsRefused++;
    this.sync();
  }

  /** Repeats a sync that is unanswered, and probes behind a request that is. To be called every bounds.agentPingMs. */
  tend(): void {
    const [exchange] = this.queue;
    // A paused guest reads nothing.
    if (exchange === undefined || this.socket.writableLength > 0) return;
    if (!exchange.isSent) return this.needsReset ? this.sync() : undefined;
    if (monotonicMs() < this.probeAt) return;
    this.probeAt = monotonicMs() + bounds.agentResetMs;
    this.writeSync();
  }

  /** A checkpoint may hold the first part of a long request, whose rest never comes. */
  private get needsReset(): boolean {
    return this.waitingSince !== null && monotonicMs() >= this.waitingSince + bounds.agentResetMs;
  }

  private sync(): void {
    if (this.needsReset && this.isWritable) {
      this.socket.write(parserReset);
      this.waitingSince = null;
    }
    this.waitingSince ??= monotonicMs();
    this.nonce = newNonce();
    this.writeSync();
  }

  private onSync(exchange: Exchange, reply: Reply): void {
    this.waitingSince = null;
    if (exchange.command === null) return exchange.end(reply);
    if (!this.isWritable) return exchange.end('unsent');
    exchange.isSent = true;
    this.nonce = newNonce();
    this.probeAt = 0;
    this.write(exchange.command);
  }

  private writeSync(): void {
    const execute = syncCommands[this.syncsRefused];
    const { nonce: id } = this;
    this.write(execute === undefined ? { execute: `falcon-sync-${id}` } : { execute, arguments: { id } });
  }

  private get isWritable(): boolean {
    return !this.isBacklogged && !this.socket.destroyed;
  }

  private write(command: AgentCommand): void {
    if (this.isWritable) this.socket.write(`${JSON.stringify(command)}\n`);
  }
}

function failureOf({ isSent }: Exchange): Outcome {
  return isSent ? 'unanswered' : 'unsent';
}

/** Larger than any count that a command returns. */
function newNonce(): number {
  return randomInt(2 ** 40, 2 ** 47);
}
