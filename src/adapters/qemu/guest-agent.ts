/**
 * QEMU's guest agent, as the host talks to it. Any of its commands may be turned off.
 *
 * File systems are frozen only under a lease of this process, whose end thaws them whatever the agent has replied. A guest that
 * is found frozen without one is thawed, regardless of what froze it: another host before a failover, or an earlier daemon.
 */
import type { Duplex } from 'node:stream';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import type { GuestAddress } from '../../lib/guest-usage.js';
import { oneLine } from '../../lib/one-line.js';
import { monotonicMs, waitUntil } from '../../lib/time.js';
import { type AgentCommand, AgentLink, type Outcome } from './agent-link.js';
import { addressesIn, isEnabledIn, ReplyReader } from './agent-replies.js';

const thawCommand = { execute: 'guest-fsfreeze-thaw' };

export class GuestAgent {
  private readonly link: AgentLink;
  private readonly onAnswer: () => void;
  private readonly reader = new ReplyReader();
  private isFreezing = false;
  private isPassing = false;
  private lease: NodeJS.Timeout | null = null;
  /** Above 0 while the guest may be frozen, for an agent that does not report its status. */
  private blindThawsLeft: number = bounds.agentBlindThaws;
  private answeredAt = -Infinity;
  private shutDownAt = 0;
  private addressesAskedAt = -Infinity;
  private reported: readonly GuestAddress[] | null = null;

  /** `onAnswer` is called for each reply, also for an error. */
  constructor(socket: Duplex, onAnswer: () => void) {
    this.link = new AgentLink(socket);
    this.onAnswer = onAnswer;
    socket.once('close', () => this.endLease());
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

  private get holdsFreeze(): boolean {
    return this.isFreezing || this.lease !== null;
  }

  receive(chunk: Buffer): void {
    for (const reply of this.reader.take(chunk)) {
      this.answeredAt = monotonicMs();
      this.onAnswer();
      this.link.take(reply);
    }
  }

  askToShutDown(): void {
    if (monotonicMs() < this.shutDownAt) return;
    this.shutDownAt = monotonicMs() + bounds.agentShutdownMs;
    this.link.send({ execute: 'guest-shutdown' });
  }

  /** May be called at any rate. */
  refreshAddresses(): void {
    const now = monotonicMs();
    if (this.isMissing || this.holdsFreeze || now < this.addressesAskedAt + bounds.agentAddressesMs) return;
    this.addressesAskedAt = now;
    void this.link
      .request({ execute: 'guest-network-get-interfaces' }, bounds.agentFirstAnswerMs)
      .then((outcome) => {
        if (typeof outcome !== 'string') this.reported = addressesIn(outcome.return);
      });
  }

  async responds(limitMs: number): Promise<boolean> {
    return this.isPassing || (await this.link.request(null, limitMs)) !== 'unsent';
  }

  /** Returns the text of the reply. Errors: AGENT_UNAVAILABLE if nothing was sent, AGENT_TIMEOUT, AGENT_FAILED. */
  async pass(command: AgentCommand, limitMs: number): Promise<string> {
    if (this.isPassing || this.link.isBacklogged)
      throw new FalconError('AGENT_UNAVAILABLE', 'it is busy with another request');
    this.isPassing = true;
    const outcome = await this.link.request(command, limitMs);
    this.isPassing = false;
    if (outcome === 'unsent') throw new FalconError('AGENT_UNAVAILABLE', 'it does not respond');
    if (outcome === 'unanswered')
      throw new FalconError('AGENT_TIMEOUT', `${command.execute} may still be running`);
    if (outcome.error !== undefined) throw new FalconError('AGENT_FAILED', errorText(outcome.error));
    return outcome.text.trim();
  }

  /** Returns why the file systems are not frozen; null: they are, for bounds.agentFrozenMs at most. */
  async freeze(): Promise<string | null> {
    // The guest of a passive backup has only just resumed.
    const limits = { timeoutMs: bounds.agentFirstAnswerMs, everyMs: bounds.pollMs };
    if (!this.hasAnswered && !(await waitUntil(() => this.hasAnswered, limits)))
      return 'the guest agent has not responded yet';
    if (this.holdsFreeze) return 'the guest agent is busy with another freeze';
    this.isFreezing = true;
    const until = monotonicMs() + bounds.agentFreezeMs;
    const ask = (execute: string): Promise<Outcome> => this.link.request({ execute }, until - monotonicMs());
    const obstacle = await whyNoThaw(ask);
    const outcome = obstacle === null ? await ask('guest-fsfreeze-freeze') : 'unsent';
    this.isFreezing = false;
    const failure = obstacle ?? failureIn(outcome);
    if (failure === null)
      this.lease = setTimeout(() => this.thaw(), bounds.agentFrozenMs - bounds.agentThawMs);
    // An error or a missing reply does not prove that nothing is frozen.
    else if (outcome !== 'unsent') this.thaw();
    return failure;
  }

  /** Returns whether they were frozen until now. A freeze in progress is another backup's, and is left alone. */
  thaw(): boolean {
    if (this.isFreezing) return false;
    const held = this.endLease();
    this.blindThawsLeft = bounds.agentBlindThaws;
    this.link.send(thawCommand);
    return held;
  }

  /** To be called until the socket ends, since the agent may restart. */
  poll(): void {
    this.link.tend();
    if (this.link.isIdle && !this.holdsFreeze) void this.thawIfFrozen();
  }

  private async thawIfFrozen(): Promise<void> {
    const status = await this.link.request({ execute: 'guest-fsfreeze-status' }, bounds.agentResetMs);
    // A guest that is paused may resume from a checkpoint in which it is frozen.
    if (status === 'unsent') return void (this.blindThawsLeft = bounds.agentBlindThaws);
    const state = status === 'unanswered' ? undefined : status.return;
    if (state === 'thawed') this.blindThawsLeft = 0;
    if (this.holdsFreeze || (state !== 'frozen' && this.blindThawsLeft === 0)) return;
    const failure = failureIn(await this.link.request(thawCommand, bounds.agentResetMs));
    this.blindThawsLeft = failure === null ? 0 : Math.max(this.blindThawsLeft - 1, 0);
  }

  private endLease(): boolean {
    const { lease } = this;
    this.lease = null;
    if (lease !== null) clearTimeout(lease);
    return lease !== null;
  }
}

/** An agent whose thaw alone is turned off would freeze the guest for good. null: it can thaw. */
async function whyNoThaw(ask: (execute: string) => Promise<Outcome>): Promise<string | null> {
  const info = await ask('guest-info');
  if (info === 'unsent') return failureIn(info);
  const isEnabled = info === 'unanswered' ? null : isEnabledIn(info.return, thawCommand.execute);
  // A trial runs the guest's thaw hook, so it is the second choice.
  if (isEnabled === null) return failureIn(await ask(thawCommand.execute));
  return isEnabled ? null : `${thawCommand.execute} is turned off in the guest agent`;
}

function failureIn(outcome: Outcome): string | null {
  if (typeof outcome === 'string') return 'the guest agent does not respond';
  return outcome.error === undefined ? null : errorText(outcome.error);
}

function errorText({ desc }: { readonly desc: string }): string {
  return oneLine(desc.slice(0, bounds.logLineMaxChars));
}
