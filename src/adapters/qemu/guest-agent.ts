/**
 * QEMU's guest agent, as the host talks to it.
 *
 * File systems are frozen only under a lease of this process. A guest that is found frozen without one is thawed, whoever froze
 * it: a backup that was killed, or another host before a failover.
 */
import type { Duplex } from 'node:stream';

import { z } from 'zod';

import { bounds } from '../../lib/bounds.js';
import { oneLine } from '../../lib/one-line.js';
import { monotonicMs, waitUntil } from '../../lib/time.js';

const replySchema = z.object({
  id: z.int().optional(),
  return: z.unknown().optional(),
  error: z.object({ desc: z.string() }).optional(),
});
type Reply = z.infer<typeof replySchema>;

const replyMaxChars = 4096;

export class GuestAgent {
  private readonly socket: Duplex;
  private readonly onAnswer: () => void;
  /** The one request whose answer is awaited. */
  private waiting: { readonly id: number; end(failure: string | null): void } | null = null;
  /** Each poll allows one thaw, so the guest cannot multiply requests. */
  private mayThaw = false;
  private lastId = 0;
  /** A status that was requested before this thaw is out of date. */
  private thawId = 0;
  private unfinished = '';
  private answeredAt = -Infinity;
  private frozenUntil = 0;
  private shutDownAt = 0;

  /** `onAnswer` is called for each answer. */
  constructor(socket: Duplex, onAnswer: () => void) {
    this.socket = socket;
    this.onAnswer = onAnswer;
  }

  /** It has not started, or has stopped answering the polls. */
  get isMissing(): boolean {
    return this.waiting === null && monotonicMs() >= this.answeredAt + bounds.agentFirstAnswerMs;
  }

  private get hasAnswered(): boolean {
    return this.answeredAt > -Infinity;
  }

  receive(chunk: Buffer): void {
    const lines = (this.unfinished + chunk.toString('latin1')).split('\n');
    this.unfinished = lines.pop()!.slice(-replyMaxChars);
    for (const reply of lines.flatMap((line) => parseReply(line) ?? [])) this.take(reply);
  }

  askToShutDown(): void {
    if (monotonicMs() < this.shutDownAt) return;
    this.shutDownAt = monotonicMs() + bounds.agentShutdownMs;
    this.send('guest-shutdown');
  }

  /** Returns why the file systems are not frozen; null: they are, for bounds.agentFrozenMs at most. */
  async freeze(): Promise<string | null> {
    // The guest of a passive backup has only just resumed.
    const limits = { timeoutMs: bounds.agentFirstAnswerMs, everyMs: bounds.pollMs };
    if (!this.hasAnswered && !(await waitUntil(() => this.hasAnswered, limits)))
      return 'the guest agent has not responded yet';
    if (this.waiting !== null) return 'the guest agent is busy with another freeze';
    this.frozenUntil = Infinity;
    const failure = await this.request('guest-fsfreeze-freeze');
    this.frozenUntil = failure === null ? monotonicMs() + bounds.agentFrozenMs : 0;
    return failure;
  }

  /** Returns whether they were frozen until now. */
  thaw(): boolean {
    const held = monotonicMs() < this.frozenUntil;
    this.frozenUntil = 0;
    this.thawId = ++this.lastId;
    this.send('guest-fsfreeze-thaw');
    return held;
  }

  /** To be called until the socket ends, since the agent may restart. */
  poll(): void {
    this.mayThaw = true;
    // A paused guest reads nothing, and neither does an agent that runs a freeze hook.
    if (this.socket.writableLength > 0 || this.waiting !== null) return;
    if (this.hasAnswered) this.send('guest-fsfreeze-status', ++this.lastId);
    else this.send('guest-ping');
  }

  private take(reply: Reply): void {
    if (reply.id === this.waiting?.id)
      this.waiting?.end(reply.error === undefined ? null : oneLine(reply.error.desc));
    if (reply.error !== undefined) return;
    this.answeredAt = monotonicMs();
    this.onAnswer();
    if (reply.return !== 'frozen' || !this.mayThaw || monotonicMs() < this.frozenUntil) return;
    if (reply.id !== undefined && reply.id < this.thawId) return;
    this.mayThaw = false;
    this.thaw();
  }

  private request(command: string): Promise<string | null> {
    const id = ++this.lastId;
    return new Promise((resolve) => {
      const end = (failure: string | null): void => {
        clearTimeout(timer);
        this.waiting = null;
        resolve(failure);
      };
      const timer = setTimeout(end, bounds.agentFreezeMs, 'the guest agent does not respond');
      this.waiting = { id, end };
      this.send(command, id);
    });
  }

  private send(execute: string, id?: number): void {
    if (this.socket.writableLength > bounds.agentBacklogMaxBytes) return;
    this.socket.write(`${JSON.stringify({ execute, id })}\n`);
  }
}

/** The guest decides what arrives. */
function parseReply(line: string): Reply | null {
  if (!line.includes('{')) return null;
  try {
    const reply = replySchema.parse(JSON.parse(line.slice(line.indexOf('{'))));
    return reply.return === undefined && reply.error === undefined ? null : reply;
  } catch {
    return null;
  }
}
