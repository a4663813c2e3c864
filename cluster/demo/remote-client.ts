/** Driving a client's program in another network namespace: a word out, a tally back. */
import { type ChildProcess, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { ownGarbage } from '../../src/api/host/lifecycle.js';
import type { Tally as KeyTally } from './key-client.js';
import type { SharedTally } from './sharing-clients.js';

export interface RemoteClientOptions {
  /** null: here. */
  readonly netns: string | null;
  readonly host: string;
  readonly port: number;
  readonly seed: number;
  readonly depth: number;
  readonly thinkMs?: number;
  /** Further clients that share keys. */
  readonly sharing?: number;
}

export interface Tally extends KeyTally {
  readonly shared: SharedTally;
}

export type ClientWord = 'write' | 'rest' | 'verify' | 'tally' | `read:${number}`;

/** Longer than the client itself tries to connect. */
const startMs = 45_000;
const stopMs = 2000;

/** A program that reads one word a line and answers each with one line of JSON. It says one answer first, when it is connected. */
export class RemoteProgram<Word extends string, Answer> {
  private readonly child: ChildProcess;
  private readonly answers: Answer[] = [];
  private waiter: {
    readonly resolve: (answer: Answer) => void;
    readonly reject: (error: Error) => void;
  } | null = null;
  private ended: string | null = null;

  /** `program`: beside this file. `netns`: null: here. */
  protected constructor(netns: string | null, program: string, args: readonly string[]) {
    // It notes gaps: one that waits for V8's own threads would note its own.
    const node = [process.execPath, ownGarbage, fileURLToPath(new URL(program, import.meta.url)), ...args];
    const [file = '', ...rest] = netns === null ? node : ['ip', 'netns', 'exec', netns, ...node];
    // A session of its own: ctrl-C is the driver's affair.
    this.child = spawn(file, rest, { stdio: ['pipe', 'pipe', 'inherit'], detached: true });
    this.child.once('error', (error) => this.end(error.message));
    this.child.once('close', (code, by) => this.end(`the client ended with ${code ?? by}`));
    this.child.stdin?.on('error', () => undefined);
    if (this.child.stdout !== null) {
      createInterface({ input: this.child.stdout }).on('line', (line) => this.onLine(line));
    }
  }

  /** Starts the process and waits for its connection. */
  static async begin<Word extends string, Answer>(
    netns: string | null,
    program: string,
    args: readonly string[],
  ): Promise<RemoteProgram<Word, Answer>> {
    return await new RemoteProgram<Word, Answer>(netns, program, args).connected();
  }

  protected async connected(): Promise<this> {
    try {
      await this.answer(startMs);
      return this;
    } catch (error) {
      await this.stop();
      throw error;
    }
  }

  /** One word; returns what answers it. */
  say(word: Word, timeoutMs: number): Promise<Answer> {
    this.child.stdin?.write(`${word}\n`);
    return this.answer(timeoutMs);
  }

  get pid(): number | null {
    return this.child.pid ?? null;
  }

  /** Ends the process, which may put its own house in order first. */
  async stop(): Promise<void> {
    if (this.ended !== null) return;
    const gone = new Promise<void>((resolve) => this.child.once('exit', () => resolve()));
    this.child.kill('SIGTERM');
    const timer = setTimeout(() => this.child.kill('SIGKILL'), stopMs);
    await gone.finally(() => clearTimeout(timer));
  }

  private onLine(line: string): void {
    const tally = JSON.parse(line) as Answer;
    const waiter = this.waiter;
    if (waiter === null) {
      this.answers.push(tally);
      return;
    }
    this.waiter = null;
    waiter.resolve(tally);
  }

  private answer(timeoutMs: number): Promise<Answer> {
    const ready = this.answers.shift();
    if (ready !== undefined) return Promise.resolve(ready);
    if (this.ended !== null) return Promise.reject(new Error(this.ended));
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.waiter = null;
        reject(new Error(`the client does not answer after ${timeoutMs} ms`));
      }, timeoutMs);
      this.waiter = {
        resolve: (tally) => {
          clearTimeout(timer);
          resolve(tally);
        },
        reject: (error) => {
          clearTimeout(timer);
          reject(error);
        },
      };
    });
  }

  private end(why: string): void {
    this.ended ??= why;
    const waiter = this.waiter;
    this.waiter = null;
    waiter?.reject(new Error(this.ended));
  }
}

/** `client.ts`, which writes numbered keys and reads them back. */
export class RemoteClient extends RemoteProgram<ClientWord, Tally> {
  static async start(options: RemoteClientOptions): Promise<RemoteClient> {
    const { netns, host, port, seed, depth, thinkMs = 0, sharing = 0 } = options;
    const numbers = [port, seed, depth, thinkMs, sharing].map(String);
    return await new RemoteClient(netns, 'client.js', [host, ...numbers]).connected();
  }
}
