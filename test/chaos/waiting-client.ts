/** A client that rightly waits, for a queue or a lock, and a second connection that can end its wait. Neither reconnects. */
import { type Argv, Session } from './programs.js';

/** Requests with one line of response each. */
export interface Waiting {
  /** Of the second connection: from now on `wait` blocks. */
  readonly block: string;
  /** Responds with `woken`. */
  readonly wait: string;
  readonly wake: string;
}

export class WaitingClient {
  private readonly waiter: Session;
  private readonly waker: Session;
  private readonly requests: Waiting;
  private response: Promise<string> | null = null;
  private hasEnded = false;

  constructor(client: Argv, requests: Waiting) {
    this.waiter = new Session(client);
    this.waker = new Session(client);
    this.requests = requests;
  }

  async wait(): Promise<void> {
    await this.waker.request(this.requests.block);
    this.hasEnded = false;
    this.waiter.send(this.requests.wait);
    this.response = this.waiter.response();
    void Promise.allSettled([this.response]).then(() => (this.hasEnded = true));
  }

  /** Throws unless the client has waited until now, and then gets its response. */
  async wake(): Promise<void> {
    const { response } = this;
    if (response === null) throw new Error('the client does not wait');
    this.response = null;
    if (this.hasEnded) throw new Error(`a wait ended by itself: ${await response.catch(String)}`);
    await this.waker.request(this.requests.wake);
    const line = await this.waiter.inTime(response);
    if (line !== 'woken') throw new Error(`a waiting client got ${JSON.stringify(line)}`);
  }

  async close(): Promise<void> {
    await Promise.all([this.waiter.close(), this.waker.close()]);
  }
}
