/** Clients that store records on the VM's disk over long-lived TCP connections, and remember what was acknowledged. */
import { assert } from '../../src/lib/assert.js';
import type { Random } from '../../src/lib/random.js';
import { firstDiskMiB, pagesOf, recordSlot, slotsAPage, valueAt } from './host-storage.js';
import type { World } from './world.js';

/** The verbs of test/sim/native/sim_service.h. */
const verbs = { put: 'P', draw: 'N', get: 'G', block: 'B', unblock: 'W' } as const;
const clientCount = 3;
/** For an idle client, in each step. */
const askChance = 0.012;
/** So many records in a row go to the same MiB, so that a dirty bitmap that misses a while shows. */
const recordsARun = 4;

interface Request {
  readonly verb: keyof typeof verbs;
  readonly number: number;
}

interface Client {
  port: number;
  request: Request | null;
  replies: number;
  /** It may have been translated by a daemon that has died. */
  mayReset?: boolean;
}

export class Ledger {
  /** By slot. */
  readonly acknowledged = new Map<number, number>();
  /** The share of records whose value the server draws, differently in each guest. */
  drawnShare = 0;
  /** Clients begin no requests of their own. */
  quiet = false;
  diskMiB = firstDiskMiB;
  private readonly world: World;
  private readonly random: Random;
  private readonly clients: Client[];
  /** Slots taken, by MiB. */
  private readonly used = new Map<number, number>();
  private records = 0;
  private polls = 0;
  private nextPort = 20_000;

  constructor(world: World, random: Random) {
    this.world = world;
    this.random = random;
    this.clients = Array.from({ length: clientCount }, () => ({
      port: this.nextPort++,
      request: null,
      replies: 0,
    }));
  }

  get idle(): boolean {
    return this.clients.every(({ request }) => request === null);
  }

  get replies(): number {
    return this.clients.reduce((sum, { replies }) => sum + replies, 0);
  }

  step(): void {
    for (const { port, text } of this.world.sim.stepSockets(this.world.nowNs) ?? []) this.receive(port, text);
    if (this.quiet) return;
    for (const client of this.clients)
      if (client.request === null && this.random.chance(askChance)) this.send(client, this.nextRequest());
  }

  /** Returns a test of whether every connection has been answered a request that it sent after this call. */
  probe(): () => boolean {
    const wanted = this.clients.map(({ replies, request }) => replies + (request === null ? 1 : 2));
    return () => {
      const behind = this.clients.filter(({ replies }, index) => replies < wanted[index]!);
      for (const client of behind) if (client.request === null) this.send(client, this.nextRequest());
      return behind.length === 0;
    };
  }

  /** The VM has booted: its connections are gone. */
  reconnect(): void {
    for (const client of this.clients) this.reopen(client);
  }

  allowResets(): void {
    for (const client of this.clients) client.mayReset = true;
  }

  private reopen(client: Client): void {
    this.world.sim.dropSocket(client.port);
    client.port = this.nextPort++;
    client.request = null;
    client.mayReset = false;
  }

  /** One client waits for an event, as in BLPOP. All must be idle. */
  block(): void {
    this.send(this.clients[0]!, { verb: 'block', number: ++this.polls });
  }

  /** Ends the quiet, and the wait of a blocked client. */
  resume(): void {
    if (this.quiet && this.clients[0]!.request?.verb === 'block')
      this.send(this.clients[1]!, { verb: 'unblock', number: this.polls });
    this.quiet = false;
  }

  /** A record that the guest writes by itself, and that must be kept like the others: its slot and its value. */
  unannounced(): [number, number] {
    const index = this.used.get(1) ?? 0;
    assert(index < slotsAPage, 'the disk has room for another record');
    this.used.set(1, index + 1);
    const slot = recordSlot(1, index);
    this.acknowledged.set(slot, slot);
    return [slot, slot];
  }

  /** The slots of `records` that a disk image lacks. */
  missingFrom(image: Buffer, records: ReadonlyMap<number, number> = this.acknowledged): number[] {
    const pages = pagesOf(image);
    return [...records].filter(([slot, value]) => valueAt(pages, slot) !== value).map(([slot]) => slot);
  }

  private nextRequest(): Request {
    const { random, acknowledged } = this;
    const mib = 1 + (Math.floor(this.records / recordsARun) % (this.diskMiB - 1));
    const index = this.used.get(mib) ?? 0;
    if (index === slotsAPage || (acknowledged.size > 0 && random.chance(0.2)))
      return { verb: 'get', number: random.pick([...acknowledged.keys()]) };
    this.records++;
    this.used.set(mib, index + 1);
    return { verb: random.chance(this.drawnShare) ? 'draw' : 'put', number: recordSlot(mib, index) };
  }

  private send(client: Client, request: Request): void {
    assert(client.request === null, 'a client has one request at a time');
    client.request = request;
    const text = `${verbs[request.verb]}0${String(request.number).padStart(6, '0')}`;
    this.world.sim.sendRequest(client.port, text, this.world.nowNs);
  }

  private receive(port: number, text: string): void {
    const client = this.clients.find((one) => one.port === port);
    if (text === '' && client?.mayReset === true) return this.reopen(client);
    assert(text !== '', `lossless failover: the connection from port ${port} was reset`);
    assert(client?.request != null, `port ${port} gets the reply ${text} to no request`);
    const { verb, number } = client.request;
    const value = Number(text.slice(2));
    client.request = null;
    client.replies++;
    if (verb === 'get') {
      const known = this.acknowledged.get(number);
      assert(
        value === known,
        `no rollback: record ${number} was acknowledged as ${known}, and reads ${value}`,
      );
      return;
    }
    assert(verb === 'draw' ? value > 0 : value === number, `${verb} ${number} gets the reply ${text}`);
    if (verb === 'put' || verb === 'draw') this.acknowledged.set(number, value);
  }
}
