/**
 * The demo of a fleet: five Debian machines with systemd and the package, each with a BMC that speaks IPMI, and three VMs on them. Machines die one after
 * the other, are reset or fenced, and the VMs get new copies by themselves.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import type { FleetEvent, FleetHost, FleetVm } from '../../src/api/admin/fleet.js';
import { aligned } from '../../src/cli/columns.js';
import { FalconError } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { IpmiBmc } from '../../test/support/bmc.js';
import { Machines } from '../../test/support/machines.js';
import { sharedClockMs } from './key-client.js';
import { fleetDemoHelp, fleetDemoOptions, type FleetDemoOptions } from './options.js';
import { RemoteClient, type Tally } from './remote-client.js';
import { runProgram } from './stage.js';

const hosts = ['h1', 'h2', 'h3', 'h4', 'h5'] as const;
const vms = {
  web: '10.88.0.51',
  db: '10.88.0.52',
  mail: '10.88.0.53',
} as const;
const password = 'demo-bmc';
const clientMs = 40_000;
const settledMs = 240_000;
/** Nine guests and their logs share a few processors here. */
const calm = {
  ...{ heartbeatMs: 50, leaseMs: 400, driftMarginMs: 10 },
  ...{ electionTimeoutMinMs: 500, electionTimeoutMaxMs: 900 },
};
const settings = { 'kvm.ha.recover.wait.period': 30, 'vm.replace.after': 10 };

interface Mishap {
  readonly host: string;
  /** It does not come back from a reset. */
  readonly broken: boolean;
  readonly becomes: 'Available' | 'Fenced';
}

/** Those of the manager stay: two of its three members are enough, and the demo is about what it does. */
const mishaps: readonly Mishap[] = [
  { host: 'h2', broken: false, becomes: 'Available' },
  { host: 'h4', broken: true, becomes: 'Fenced' },
  { host: 'h5', broken: true, becomes: 'Fenced' },
];

interface Survived {
  readonly host: string;
  readonly became: string;
  /** From its death on. */
  readonly noticed_s: number;
  readonly settled_s: number;
  /** Until its replicas were started on other hosts. */
  readonly replaced_s: number;
  /** Until all VMs had three whole copies. */
  readonly protected_s: number;
  readonly waited_ms: Readonly<Record<string, number>>;
}

interface FleetReport {
  readonly ok: boolean;
  readonly mishaps: readonly Survived[];
  readonly replicas: Readonly<Record<string, readonly string[]>>;
  readonly acked: number;
  readonly lost: number;
  readonly wrong: number;
  readonly connections_survived: boolean;
}

class FleetDemo {
  private readonly options: FleetDemoOptions;
  private readonly folder = mkdtempSync(join(tmpdir(), 'falcon-demo-'));
  private readonly bmcs: IpmiBmc[] = [];
  private readonly powered = new Map<string, 'on' | 'off'>(hosts.map((host) => [host, 'on']));
  private readonly broken = new Set<string>();
  private readonly clients = new Map<string, RemoteClient>();
  private machines!: Machines;

  constructor(options: FleetDemoOptions) {
    this.options = options;
  }

  async run(): Promise<FleetReport> {
    this.say(`${hosts.length} machines are started`);
    const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), ['--for-tests'], {
      encoding: 'utf8',
    }).trim();
    this.machines = await Machines.start({ names: hosts, deb });
    this.makeBmcs();
    this.makeFleet();
    for (const name of Object.keys(vms)) await this.makeVm(name as keyof typeof vms);
    await this.settled('the VMs have their copies', () => this.isProtected());
    if (this.options.maintain) await this.maintain('h4');
    const survived: Survived[] = [];
    for (const mishap of mishaps) survived.push(await this.befall(mishap));
    return await this.judge(survived);
  }

  async end(): Promise<void> {
    for (const client of this.clients.values()) await client.stop();
    for (const bmc of this.bmcs) bmc.stop();
    await (this.machines as Machines | undefined)?.stop();
    rmSync(this.folder, { recursive: true, force: true });
  }

  private say(line: string): void {
    process.stderr.write(`demo: ${line}\n`);
  }

  /** A command of the operator. Errors: START_FAILED with what it said. */
  private falcon(line: string, ...more: string[]): string {
    const { status, out, err } = this.machines.falcon(...line.split(' '), ...more);
    if (status !== 0)
      throw new FalconError('START_FAILED', `falcon ${line}: ${err.trim().split('\n').at(-1)}`);
    return out;
  }

  private makeBmcs(): void {
    for (const [i, host] of hosts.entries())
      this.bmcs.push(
        new IpmiBmc({
          ...{ directory: this.folder, address: '10.88.0.100', port: 9001 + i, password },
          where: ['ip', 'netns', 'exec', this.machines.operator],
          power: () => this.powered.get(host) ?? 'off',
          order: (order) => void this.switchPower(host, order),
        }),
      );
  }

  private async switchPower(host: string, order: 'on' | 'off' | 'reset'): Promise<void> {
    this.say(`the BMC of ${host} is told: ${order}`);
    await this.machines.kill(host);
    if (order === 'off') this.powered.set(host, 'off');
    else if (!this.broken.has(host)) await this.machines.boot(host);
  }

  private makeFleet(): void {
    const directory = join(this.folder, 'manager');
    process.env['FALCON_FLEET'] = directory;
    const members = ['h1', 'h2', 'h3'].flatMap((host) => ['--host', `root@${host}`]);
    this.falcon('fleet init', directory, ...members);
    this.falcon('up', directory);
    const word = join(this.folder, 'password');
    writeFileSync(word, password, { mode: 0o600 });
    for (const [i, host] of hosts.entries())
      this.falcon(`host add ${host} --memory 4G --bmc`, this.bmcs[i]!.url, '--bmc-password-file', word);
    for (const [name, value] of Object.entries(settings)) this.falcon(`ha set ${name}=${value}`);
    this.falcon('ha enable');
    this.say('the fleet is managed');
  }

  private async makeVm(name: keyof typeof vms): Promise<void> {
    const address = vms[name];
    const directory = join(this.folder, name);
    this.falcon(`vm add ${name} --new ${directory} --bridge br0 --memory 128M --address ${address}/24`);
    const file = join(directory, 'falcon.json');
    const config = JSON.parse(readFileSync(file, 'utf8')) as { timing: object };
    writeFileSync(file, JSON.stringify({ ...config, timing: { ...config.timing, ...calm } }));
    this.falcon('reload', directory);
    const client = await RemoteClient.start({
      ...{
        netns: this.machines.operator,
        host: address,
        port: 6379,
        seed: this.options.seed,
        depth: 1,
        thinkMs: 50,
      },
    });
    this.clients.set(name, client);
    await client.say('write', clientMs);
    const { members = [] } = this.vms().find((vm) => vm.name === name) ?? {};
    this.say(`${name} serves from ${members.map(({ host }) => host).join(', ')}`);
  }

  /** What an operator does before a host is worked on. */
  private async maintain(host: string): Promise<void> {
    const isThere = (): boolean =>
      this.vms().some(({ members }) => members.some((member) => member.host === host));
    if (!isThere()) throw new FalconError('START_FAILED', `${host} has no replicas that could be moved`);
    this.falcon(`host maintain ${host}`);
    if (isThere()) throw new FalconError('START_FAILED', `${host} still has replicas`);
    await this.settled(`${host} is empty, and all VMs are fully protected`, () => this.isProtected());
    this.falcon(`host maintain ${host} --over`);
  }

  private async befall({ host, broken, becomes }: Mishap): Promise<Survived> {
    const [from, fromMs] = [Date.now(), sharedClockMs()];
    this.say(`${host} dies${broken ? ' for good' : ''}`);
    if (broken) this.broken.add(host);
    await this.machines.kill(host);
    let lacked = false;
    const look = (): boolean => {
      const isWhole = this.isProtected();
      lacked ||= !isWhole;
      return lacked && isWhole && this.hosts().some(({ name, state }) => name === host && state === becomes);
    };
    await this.settled(`${host} is ${becomes}, and all VMs are fully protected`, look);
    // Its own story is more exact than a look now and then.
    const story = this.story(from);
    const ofHost = story.filter(({ subject, name }) => subject === 'host' && name === host);
    const seconds = (event: FleetEvent | undefined): number =>
      Math.round((Date.parse(event?.at ?? '') - from) / 100) / 10;
    const waited: Record<string, number> = {};
    for (const [name, client] of this.clients) {
      const { gaps } = await client.say('tally', clientMs);
      const own = gaps.filter(({ endMs }) => endMs > fromMs).map(({ startMs, endMs }) => endMs - startMs);
      waited[name] = Math.round(Math.max(0, ...own));
    }
    return {
      ...{ host, became: becomes, waited_ms: waited },
      noticed_s: seconds(ofHost[0]),
      settled_s: seconds(ofHost.findLast(({ text }) => text.includes(` -> ${becomes}`))),
      replaced_s: seconds(
        story.findLast(({ subject, text }) => subject === 'vm' && text.endsWith(': started')),
      ),
      protected_s: seconds(story.findLast(({ text }) => / -> (whole|serves)$/.test(text))),
    };
  }

  private story(from: number): FleetEvent[] {
    const { out } = this.machines.falcon('events', join(this.folder, 'manager'), '--json');
    const all = out.split('\n').flatMap((line) => (line === '' ? [] : [JSON.parse(line) as FleetEvent]));
    return all.filter(({ at }) => Date.parse(at) >= from);
  }

  private hosts(): FleetHost[] {
    return JSON.parse(this.machines.falcon('host', 'list', '--json').out || '[]') as FleetHost[];
  }

  private vms(): FleetVm[] {
    return JSON.parse(this.machines.falcon('vm', 'list', '--json').out || '[]') as FleetVm[];
  }

  private isProtected(): boolean {
    const found = this.vms();
    const whole = ['serves', 'whole'];
    return (
      found.length === Object.keys(vms).length &&
      found.every(
        ({ members, moving }) => moving === null && members.every(({ state }) => whole.includes(state)),
      )
    );
  }

  private async settled(what: string, holds: () => boolean): Promise<void> {
    if (await waitUntil(holds, { timeoutMs: settledMs, everyMs: 3000 })) return this.say(what);
    const manager = join(this.folder, 'manager');
    for (const words of [
      ['host', 'list'],
      ['vm', 'list'],
      ['events', manager],
    ])
      process.stderr.write(
        `${this.machines
          .falcon(...words)
          .out.split('\n')
          .slice(-40)
          .join('\n')}\n`,
      );
    throw new FalconError('START_FAILED', `not in time: ${what}`);
  }

  private async judge(survived: readonly Survived[]): Promise<FleetReport> {
    const tallies: Tally[] = [];
    for (const client of this.clients.values()) {
      await client.say('rest', clientMs);
      tallies.push(await client.say('verify', clientMs));
    }
    const sum = (key: 'acked' | 'lost' | 'wrong'): number =>
      tallies.reduce((all, tally) => all + tally[key], 0);
    const [lost, wrong, alive] = [sum('lost'), sum('wrong'), tallies.every((tally) => tally.alive)];
    const replicas = this.vms().map(({ name, members }) => [name, members.map(({ host }) => host)] as const);
    return {
      ok: lost === 0 && wrong === 0 && alive,
      ...{ mishaps: survived, replicas: Object.fromEntries(replicas) },
      ...{ acked: sum('acked'), lost, wrong, connections_survived: alive },
    };
  }
}

function lines({
  mishaps: all,
  replicas,
  acked,
  lost,
  wrong,
  connections_survived,
  ok,
}: FleetReport): string[] {
  const names = Object.keys(vms);
  return [
    ...aligned([
      [
        'HOST DIES',
        'NOTICED',
        'BECAME',
        'AFTER',
        'REPLICAS REPLACED',
        'ALL VMS WHOLE',
        ...names.map((name) => `${name} WAITED`),
      ],
      ...all.map((one) => [
        ...[one.host, `${one.noticed_s} s`, one.became, `${one.settled_s} s`],
        ...[`${one.replaced_s} s`, `${one.protected_s} s`],
        ...names.map((name) => `${one.waited_ms[name]} ms`),
      ]),
    ]),
    '',
    ...Object.entries(replicas).map(([name, at]) => `${name} is on ${at.join(', ')}`),
    '',
    `writes acknowledged   ${acked}`,
    `writes lost           ${lost}`,
    `wrong replies         ${wrong}`,
    `connections survived  ${connections_survived ? 'yes' : 'no'}`,
    `result                ${ok ? 'ok' : 'FAILED'}`,
  ];
}

await runProgram({
  help: fleetDemoHelp,
  options: () => fleetDemoOptions(process.env),
  show: (options) => new FleetDemo(options),
  lines,
});
