/**
 * QEMU's guest agent, as the host talks to it.
 *
 * File systems are frozen only under a lease of this process. A guest that is found frozen without one is
 * thawed, regardless of what froze it: a backup that was killed, or another host before a failover.
 */
import { randomInt } from 'node:crypto';
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import type { GuestAddress } from '../../lib/guest-usage.js';
import { oneLine } from '../../lib/one-line.js';
import { monotonicMs, waitUntil } from '../../lib/time.js';
import { addressesIn, ReplyReader, textWithoutId } from './agent-replies.js';
import type { Reply } from './agent-replies.js';

export interface AgentCommand {
  readonly execute: string;
  readonly arguments?: Readonly<Record<string, unknown>> | undefined;
}

/** No JSON has this byte, so the agent's parser starts over. */
const parserReset = Buffer.of(0xff, 0x0a);

export class GuestAgent {
  private readonly socket: Duplex;
  private readonly onAnswer: () => void;
  private readonly reader = new ReplyReader();
  /** The requests whose replies are awaited, by their ids. */
  private readonly waiting = new Map<number, (reply: Reply | null) => void>();
  private isFreezing = false;
  private isPassing = false;
  /** Each poll allows one thaw, so the guest cannot multiply requests. */
  private mayThaw = false;
  /** After a failover, the guest may still reply to requests of the previous primary. */
  private lastId = randomInt(2 ** 40, 2 ** 47);
  /** A status that was requested before this thaw is out of date. */
  private thawId = 0;
  private answeredAt = -Infinity;
  private resetAt = monotonicMs();
  private frozenUntil = 0;
  private shutDownAt = 0;
  private addressRequest = { id: -1, at: -Infinity };
  private reported: readonly GuestAddress[] | null = null;

  /** `onAnswer` is called for each answer. */
  constructor(socket: Duplex, onAnswer: () => void) {
    this.socket = socket;
    this.onAnswer = onAnswer;
    socket.once('close', () => this.waiting.forEach((end) => end(null)));
  }

  /** It has not started, or has stopped answering the polls. */
  get isMissing(): boolean {
    return !this.isFreezing && monotonicMs() >= this.answeredAt + bounds.agentFirstAnswerMs;
  }

  /** As of the last `refreshAddresses`; null: not known. */
  get addresses(): readonly GuestAddress[] | null {
    return this.isMissing ? null : this.reported;
  }

  private get hasAnswered(): boolean {
    return this.answeredAt > -Infinity;
  }

  receive(chunk: Buffer): void {
    for (const reply of this.reader.take(chunk)) this.take(reply);
  }

  askToShutDown(): void {
    if (monotonicMs() < this.shutDownAt) return;
    this.shutDownAt = monotonicMs() + bounds.agentShutdownMs;
    this.send({ execute: 'guest-shutdown' });
  }

  /** May be called at any rate. */
  refreshAddresses(): void {
    const now = monotonicMs();
    if (this.isMissing || now < this.frozenUntil || now < this.addressRequest.at + bounds.agentAddressesMs)
      return;
    this.addressRequest = { id: ++this.lastId, at: now };
    this.send({ execute: 'guest-network-get-interfaces' }, this.lastId);
  }

  async responds(limitMs: number): Promise<boolean> {
    return (await this.request({ execute: 'guest-ping' }, limitMs)) !== null;
  }

  /** Returns the text of the reply. Errors: AGENT_UNAVAILABLE if nothing was sent, AGENT_TIMEOUT, AGENT_FAILED. */
  async pass(command: AgentCommand, limitMs: number): Promise<string> {
    if (this.isPassing || this.isBacklogged)
      throw new FalconError('AGENT_UNAVAILABLE', 'it is busy with another request');
    this.isPassing = true;
    const reply = await this.request(command, limitMs);
    this.isPassing = false;
    if (reply === null) throw new FalconError('AGENT_TIMEOUT', `${command.execute} may still be running`);
    if (reply.error !== undefined) throw new FalconError('AGENT_FAILED', errorText(reply.error));
    return textWithoutId(reply);
  }

  /** Returns why the file systems are not frozen; null: they are, for bounds.agentFrozenMs at most. */
  async freeze(): Promise<string | null> {
    // The guest of a passive backup has only just resumed.
    const limits = { timeoutMs: bounds.agentFirstAnswerMs, everyMs: bounds.pollMs };
    if (!this.hasAnswered && !(await waitUntil(() => this.hasAnswered, limits)))
      return 'the guest agent has not responded yet';
    if (this.isFreezing) return 'the guest agent is busy with another freeze';
    this.isFreezing = true;
    this.frozenUntil = Infinity;
    const reply = await this.request({ execute: 'guest-fsfreeze-freeze' }, bounds.agentFreezeMs);
    this.isFreezing = false;
    const failure =
      reply === null ? 'the guest agent does not respond' : reply.error && errorText(reply.error);
    this.frozenUntil = failure === undefined ? monotonicMs() + bounds.agentFrozenMs : 0;
    return failure ?? null;
  }

  /** Returns whether they were frozen until now. */
  thaw(): boolean {
    const held = monotonicMs() < this.frozenUntil;
    this.frozenUntil = 0;
    this.thawId = ++this.lastId;
    this.send({ execute: 'guest-fsfreeze-thaw' });
    return held;
  }

  /** To be called until the socket ends, since the agent may restart. */
  poll(): void {
    this.mayThaw = true;
    // A paused guest reads nothing, and neither does an agent that runs a freeze hook.
    if (this.socket.writableLength > 0 || this.isFreezing) return;
    // A checkpoint may hold the first part of a long request, whose rest never comes.
    if (monotonicMs() >= Math.max(this.answeredAt, this.resetAt) + bounds.agentResetMs) {
      this.resetAt = monotonicMs();
      this.socket.write(parserReset);
    }
    if (this.hasAnswered) this.send({ execute: 'guest-fsfreeze-status' }, ++this.lastId);
    else this.send({ execute: 'guest-ping' });
  }

  private take(reply: Reply): void {
    if (reply.id !== undefined) this.waiting.get(reply.id)?.(reply);
    if (reply.id === this.addressRequest.id) {
      this.addressRequest.id = -1;
      this.reported = addressesIn(reply.return);
    }
    if (reply.error !== undefined) return;
    this.answeredAt = monotonicMs();
    this.onAnswer();
    if (reply.return !== 'frozen' || !this.mayThaw || monotonicMs() < this.frozenUntil) return;
    if (reply.id !== undefined && reply.id < this.thawId) return;
    this.mayThaw = false;
    this.thaw();
  }

  /** null: there was no reply in time, or the guest has ended. */
  private request(command: AgentCommand, limitMs: number): Promise<Reply | null> {
    const id = ++this.lastId;
    return new Promise((resolve) => {
      const end = (reply: Reply | null): void => {
        clearTimeout(timer);
        this.waiting.delete(id);
        resolve(reply);
      };
      const timer = setTimeout(end, limitMs, null);
      this.waiting.set(id, end);
      this.send(command, id);
    });
  }

  private get isBacklogged(): boolean {
    return this.socket.writableLength > bounds.agentBacklogMaxBytes;
  }

  private send(command: AgentCommand, id?: number): void {
    if (!this.isBacklogged) this.socket.write(`${JSON.stringify({ ...command, id })}\n`);
  }
}

function errorText({ desc }: { readonly desc: string }): string {
  return oneLine(desc.slice(0, bounds.logLineMaxChars));
}
