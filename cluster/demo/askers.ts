/** What a client of the demo's services asks, over and over. A session that breaks is told, and never made anew in silence. */
import { spawn } from 'node:child_process';
import { createHash, randomUUID } from 'node:crypto';
import { get as getPlain } from 'node:http';
import { Agent, get } from 'node:https';
import { createInterface, type Interface } from 'node:readline';

import { monotonicMs, sleep } from '../../src/lib/time.js';
import { addressOf, type Downloads } from './outside.js';

const connectAllMs = 30_000;
const connectPauseMs = 200;
const silenceMs = 30_000;
/** One in so many requests comes over a connection of its own. */
const freshEvery = 5;

/** What is asked, over and over, by one or more at a time. */
export interface Asker {
  /** Throws if the session broke; returns what was wrong with the reply, or null. */
  ask(): Promise<string | null>;
}

function inTime<T>(work: Promise<T>, what: string): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_resolve, reject) => {
    timer = setTimeout(() => reject(new Error(`${what}: no reply for ${silenceMs} ms`)), silenceMs);
  });
  return Promise.race([work, late]).finally(() => clearTimeout(timer));
}

/** A program that is sent lines, and answers each with one. */
class LineSession {
  private readonly lines: AsyncIterator<string, undefined>;
  private readonly reader: Interface;
  private readonly say: (line: string) => void;

  constructor(command: string, args: readonly string[]) {
    const child = spawn(command, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    child.stdin.on('error', () => undefined);
    this.say = (line) => void child.stdin.write(`${line}\n`);
    this.reader = createInterface({ input: child.stdout });
    this.lines = this.reader[Symbol.asyncIterator]();
  }

  async ask(line: string, what: string): Promise<string> {
    this.say(line);
    const answer = await inTime(this.lines.next(), what);
    if (answer.done === true) throw new Error(`the session ended before the reply to ${what}`);
    return answer.value;
  }
}

export class SshSession implements Asker {
  private readonly session: LineSession;
  private next = 1;

  constructor(host: string, port: string) {
    const options = ['StrictHostKeyChecking=no', 'UserKnownHostsFile=/dev/null', 'LogLevel=ERROR'];
    this.session = new LineSession('ssh', [
      ...['-F', '/dev/null', '-T', '-p', port],
      ...options.flatMap((option) => ['-o', option]),
      `root@${host}`,
      'while read n; do echo $((n + 1)); done',
    ]);
  }

  async ask(): Promise<string | null> {
    const number = this.next++;
    const answer = await this.session.ask(String(number), `number ${number}`);
    return answer === String(number + 1) ? null : `${number} was answered with ${JSON.stringify(answer)}`;
  }
}

/** One session that commits one row after the other. */
export class DatabaseSession implements Asker {
  private readonly session: LineSession;
  private next = 0;

  constructor(host: string, port: string) {
    this.session = new LineSession('psql', databaseArguments(host, port));
  }

  async ask(): Promise<string | null> {
    const number = this.next++;
    const row = `INSERT INTO numbers VALUES (${number}, repeat(md5(random()::text), 30)) RETURNING n;`;
    const table = 'CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY, filler text);';
    const answer = await this.session.ask(number === 0 ? `${table} ${row}` : row, `row ${number}`);
    return answer === String(number) ? null : `row ${number}: ${JSON.stringify(answer)}`;
  }
}

/** Of psql: rows alone, as they are. */
export function databaseArguments(host: string, port: string): string[] {
  return ['-X', '-q', '-A', '-t', '-h', host, '-p', port, '-U', 'postgres'];
}

/** Pages: one whose contents are known once it has been seen, and one that is drawn for each request. */
export class Browser implements Asker {
  private readonly kept = new Agent({ keepAlive: true, maxSockets: 1, rejectUnauthorized: false });
  private page: string | null = null;
  private requests = 0;

  private readonly url: string;
  private readonly opened: () => void;

  constructor(url: string, opened: () => void) {
    this.url = url;
    this.opened = opened;
  }

  ask = async (): Promise<string | null> => {
    const fresh = ++this.requests % freshEvery === 0;
    const drawn = this.requests % 2 === 0;
    const body = await inTime(this.fetch(drawn ? '/drawn' : '/', fresh), 'a page');
    if (drawn) return /^[0-9a-f]{32}\n$/.test(body) ? null : `drawn: ${JSON.stringify(body.slice(0, 80))}`;
    const hash = createHash('sha256').update(body).digest('hex');
    this.page ??= hash;
    return this.page === hash ? null : 'the page was another';
  };

  private fetch(path: string, fresh: boolean): Promise<string> {
    return new Promise((resolve, reject) => {
      const agent = fresh ? new Agent({ rejectUnauthorized: false }) : this.kept;
      const request = get(`${this.url}${path}`, { agent }, (response) => {
        let body = '';
        response.setEncoding('utf8');
        response.on('data', (text: string) => (body += text));
        response.once('end', () => resolve(body));
        response.once('error', reject);
      });
      request.once('socket', () => {
        // One that is kept is opened once; when it breaks, that is told, and not mended in silence.
        if (!request.reusedSocket && !fresh && this.requests > 1)
          reject(new Error('a connection that was kept has been closed'));
        else if (!request.reusedSocket) this.opened();
      });
      request.once('error', reject);
    });
  }
}

/** Tries again and again: what counts is the session that was made, and that it lasts. */
export async function connected(make: () => Asker): Promise<Asker> {
  const end = monotonicMs() + connectAllMs;
  for (;;) {
    const asker = make();
    try {
      await asker.ask();
      return asker;
    } catch (error) {
      if (monotonicMs() >= end) throw error;
      await sleep(connectPauseMs);
    }
  }
}

/** Has the guest use a service outside of it: a connection or a question that begins in the guest. */
export class Errand implements Asker {
  private readonly url: string;
  private readonly what: Errands;
  private count = 0;

  /** `url`: the guest's, where such errands are asked for. */
  constructor(url: string, what: Errands) {
    this.url = url;
    this.what = what;
  }

  async ask(): Promise<string | null> {
    const { path, judge } = this.what(this.count++);
    const answer = await inTime(page(`${this.url}/cgi-bin/${path}`), path);
    return judge(answer) ? null : `${path}: ${JSON.stringify(answer.slice(0, 200))}`;
  }
}

/** The next errand: what the guest is asked to do, and whether it brought the right thing. */
type Errands = (count: number) => { readonly path: string; readonly judge: (answer: string) => boolean };

export function download(from: Downloads): Errands {
  return () => {
    const name = `/${randomUUID()}`;
    return {
      path: `download?${from.port}${name}`,
      judge: (answer) => answer.startsWith(from.take(name) ?? 'nothing was sent'),
    };
  };
}

export const lookup: Errands = (count) => ({
  path: `lookup?n${count}.example`,
  judge: (answer) => answer.includes(`Address: ${addressOf(count)}`),
});

/** chronyd says by how much the guest's clock is wrong, once it has an answer. */
export const time: Errands = () => ({
  path: 'time',
  judge: (answer) => /System clock wrong by -?[0-9.]+ seconds/.test(answer),
});

export const lease: Errands = () => ({ path: 'lease', judge: (answer) => /leased [0-9.]+/.test(answer) });

function page(url: string): Promise<string> {
  return new Promise((resolve, reject) => {
    getPlain(url, { agent: false }, (response) => {
      let body = '';
      response.setEncoding('utf8');
      response.on('data', (text: string) => (body += text));
      response.once('end', () => resolve(body));
      response.once('error', reject);
    }).once('error', reject);
  });
}
