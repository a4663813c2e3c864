/**
 * Several clients that share keys, each over a connection of its own: each writes and reads the same few keys, one request at a
 * time. What one is answered another may know, so a server that forgets a write, or takes two in another order, is
 * found by what they saw (registers.ts). Nobody uses a key while somebody writes it: in which order guests take what is under way
 * at the same time is not promised. No connection is ever made anew.
 */
import { connect, type Socket } from 'node:net';

import { Random } from '../../src/lib/random.js';
import { contradictions, type Operation } from './registers.js';
import { encodeCommand, type Reply, ReplyParser } from './resp.js';

export interface SharedTally {
  readonly clients: number;
  readonly operations: number;
  /** What cannot have happened, the first few. */
  readonly contradictions: readonly string[];
  readonly alive: boolean;
}

export const nobodyShares: SharedTally = { clients: 0, operations: 0, contradictions: [], alive: true };

const keys = ['shared:a', 'shared:b', 'shared:c'];
const shownMax = 4;
/** Between a reply and the next request, at most. */
const thinkMs = 4;
/** Older operations than the newest so many cannot contradict what comes: their values were read or replaced long ago. */
const historyMax = 200_000;

type Write = Omit<Operation, 'endMs'> & { endMs: number | null };

/** Who uses a key: many readers, or one writer. */
class Uses {
  private readonly readers = new Map<string, number>();
  private readonly written = new Set<string>();

  begin(key: string, kind: 'read' | 'write'): boolean {
    const readers = this.readers.get(key) ?? 0;
    if (this.written.has(key) || (kind === 'write' && readers > 0)) return false;
    if (kind === 'write') this.written.add(key);
    else this.readers.set(key, readers + 1);
    return true;
  }

  end(key: string, kind: 'read' | 'write'): void {
    if (kind === 'write') this.written.delete(key);
    else this.readers.set(key, (this.readers.get(key) ?? 0) - 1);
  }
}

class SharingClient {
  alive = true;
  private readonly socket: Socket;
  private readonly parser = new ReplyParser();
  private readonly random: Random;
  private readonly name: number;
  private readonly history: Operation[];
  private readonly uses: Uses;
  private waiting: ((reply: Reply) => void) | null = null;
  private written = 0;
  private running = false;
  private idle: Promise<void> = Promise.resolve();

  constructor(socket: Socket, name: number, seed: number, history: Operation[], uses: Uses) {
    this.socket = socket;
    this.name = name;
    this.random = new Random(seed + name);
    this.history = history;
    this.uses = uses;
    socket.setNoDelay(true);
    socket.on('data', (chunk: Buffer) => {
      for (const reply of this.parser.take(chunk)) this.waiting?.(reply);
    });
    socket.on('error', () => (this.alive = false));
    socket.on('close', () => (this.alive = false));
  }

  start(): void {
    if (this.running) return;
    this.running = true;
    this.idle = this.work();
  }

  /** Returns when its last request is answered, or never will be. */
  async rest(): Promise<void> {
    this.running = false;
    await this.idle;
  }

  async readAll(): Promise<void> {
    for (const key of keys) await this.one(key, 'read');
  }

  close(): void {
    this.running = false;
    this.socket.destroy();
  }

  private async work(): Promise<void> {
    while (this.running && this.alive) {
      const key = this.random.pick(keys);
      const kind = this.random.chance(0.5) ? 'write' : 'read';
      // What has no reply may still be under way: its key is not written any more.
      if (this.uses.begin(key, kind) && (await this.one(key, kind))) this.uses.end(key, kind);
      await new Promise((resolve) => setTimeout(resolve, this.random.below(thinkMs)));
    }
  }

  /** False: the connection has ended before the reply. */
  private async one(key: string, kind: 'read' | 'write'): Promise<boolean> {
    const value = kind === 'write' ? `${this.name}.${++this.written}` : null;
    const startMs = performance.now();
    const operation: Write = { key, kind, value, startMs, endMs: null };
    if (kind === 'write') this.history.push(operation);
    const reply = await this.ask(value === null ? ['GET', key] : ['SET', key, value]);
    if (reply === null) return false;
    const endMs = performance.now();
    if (kind === 'write' && reply.kind === 'status') operation.endMs = endMs;
    else if (reply.kind === 'bulk') this.history.push({ key, kind, value: reply.value, startMs, endMs });
    else
      this.history.push({
        key,
        kind: 'read',
        value: `a reply of the wrong kind, ${reply.kind}`,
        startMs,
        endMs,
      });
    return true;
  }

  /** null: the connection has ended. */
  private async ask(words: readonly string[]): Promise<Reply | null> {
    if (!this.alive) return null;
    return new Promise((resolve) => {
      const end = (): void => resolve(null);
      this.socket.once('close', end);
      this.waiting = (reply) => {
        this.waiting = null;
        this.socket.off('close', end);
        resolve(reply);
      };
      this.socket.write(encodeCommand(words));
    });
  }
}

export class SharingClients {
  private readonly clients: readonly SharingClient[];
  private readonly history: Operation[];

  private constructor(clients: readonly SharingClient[], history: Operation[]) {
    this.clients = clients;
    this.history = history;
  }

  static async connect(host: string, port: number, count: number, seed: number): Promise<SharingClients> {
    const history: Operation[] = [];
    const uses = new Uses();
    const open = (): Promise<Socket> =>
      new Promise((resolve, reject) => {
        const socket = connect({ host, port });
        socket.once('error', reject);
        socket.once('connect', () => resolve(socket.off('error', reject)));
      });
    const sockets = await Promise.all(Array.from({ length: count }, open));
    return new SharingClients(
      sockets.map((socket, i) => new SharingClient(socket, i, seed, history, uses)),
      history,
    );
  }

  start(): void {
    this.history.splice(0, this.history.length - historyMax);
    for (const client of this.clients) client.start();
  }

  async rest(): Promise<void> {
    await Promise.all(this.clients.map((client) => client.rest()));
  }

  /** Everybody reads everything once more, one after the other. */
  async verify(): Promise<void> {
    await this.rest();
    for (const client of this.clients) await client.readAll();
  }

  tally(): SharedTally {
    return {
      clients: this.clients.length,
      operations: this.history.length,
      contradictions: contradictions(this.history).slice(0, shownMax),
      alive: this.clients.every((client) => client.alive),
    };
  }

  close(): void {
    for (const client of this.clients) client.close();
  }
}
