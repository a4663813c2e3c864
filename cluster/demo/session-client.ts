/**
 * A client of services that answer from random numbers, as a process of its own:
 *
 *   node session-client.js ssh|https|outgoing|postgres HOST PORT
 *
 * Reads one word a line from stdin (go, rest, tally) and answers each with one line of JSON: the tally. Ends when stdin does.
 *
 * ssh: one session; the other side adds one to each number that it is sent. https: a few connections that are kept and used
 * again and again, and a fresh one now and then. postgres: one session that commits row after row. outgoing: the guest downloads, and uses DNS, NTP and DHCP outside of it. No session
 * is ever made anew in the place of one that broke: that is a result.
 */
import { createInterface } from 'node:readline';

import { monotonicMs } from '../../src/lib/time.js';
import {
  type Asker,
  Browser,
  connected,
  DatabaseSession,
  download,
  Errand,
  lease,
  lookup,
  SshSession,
  time,
} from './askers.js';
import { type Service, services } from './options.js';
import { Downloads, serveLeases, serveNames } from './outside.js';

export type SessionWord = 'go' | 'rest' | 'tally';

export interface SessionTally {
  readonly replies: number;
  /** Replies that were not what they had to be. */
  readonly wrong: number;
  readonly sessions: number;
  readonly broken: number;
  readonly longestMs: number;
  /** The first few things that were not right, for people. */
  readonly trouble: readonly string[];
}

const troubleMax = 8;
const keptConnections = 4;

class Sessions {
  sessions = 0;
  private replies = 0;
  private wrong = 0;
  private broken = 0;
  private longestMs = 0;
  private readonly trouble: string[] = [];
  private going = false;
  private running: Promise<void>[] = [];

  go(askers: readonly Asker[]): void {
    if (this.going) return;
    this.going = true;
    this.running = askers.map((asker) => this.keepAsking(asker));
  }

  async rest(): Promise<void> {
    this.going = false;
    await Promise.all(this.running);
  }

  tally(): SessionTally {
    const { replies, wrong, sessions, broken, longestMs, trouble } = this;
    return { replies, wrong, sessions, broken, longestMs, trouble: [...trouble] };
  }

  private async keepAsking(asker: Asker): Promise<void> {
    while (this.going) {
      const asked = monotonicMs();
      try {
        const what = await asker.ask();
        this.replies++;
        if (what === null) continue;
        this.wrong++;
        this.say(what);
      } catch (error) {
        this.broken++;
        this.say(error instanceof Error ? error.message : String(error));
        return;
      } finally {
        this.longestMs = Math.max(this.longestMs, monotonicMs() - asked);
      }
    }
  }

  private say(what: string): void {
    if (this.trouble.length < troubleMax) this.trouble.push(what);
  }
}

/** Each is connected already. */
async function askersOf(service: Service, host: string, port: string, sessions: Sessions): Promise<Asker[]> {
  const opened = (): void => void sessions.sessions++;
  switch (service) {
    case 'ssh': {
      const session = await connected(() => new SshSession(host, port));
      opened();
      return [session];
    }
    case 'postgres': {
      const session = await connected(() => new DatabaseSession(host, port));
      opened();
      return [session];
    }
    case 'https': {
      const kept: Asker[] = [];
      while (kept.length < keptConnections)
        kept.push(await connected(() => new Browser(`https://${host}:${port}`, opened)));
      return kept;
    }
    case 'outgoing': {
      const downloads = await Downloads.begin(opened);
      await serveNames();
      process.once('exit', serveLeases());
      const url = `http://${host}:${port}`;
      const errands = [download(downloads), download(downloads), lookup, time, lease];
      return await Promise.all(errands.map((errand) => connected(() => new Errand(url, errand))));
    }
  }
}

const usage = 'usage: session-client.js ssh|https|outgoing|postgres HOST PORT';

async function main([service, host, port]: readonly string[]): Promise<void> {
  const known = services.find((name) => name === service);
  if (known === undefined || host === undefined || port === undefined) throw new Error(usage);
  const sessions = new Sessions();
  const askers = await askersOf(known, host, port, sessions);
  const answer = (): void => void process.stdout.write(`${JSON.stringify(sessions.tally())}\n`);
  answer();
  for await (const word of createInterface({ input: process.stdin })) {
    if (word === 'go') sessions.go(askers);
    else if (word === 'rest') await sessions.rest();
    else if (word !== 'tally') throw new Error(`no such word: ${JSON.stringify(word)}`);
    answer();
  }
}

// What runs beside the client ends with it.
process.once('SIGTERM', () => process.exit(0));
try {
  await main(process.argv.slice(2));
  process.exit(0);
} catch (error) {
  process.stderr.write(`client: ${error instanceof Error ? error.message : String(error)}\n`);
  process.exit(1);
}
