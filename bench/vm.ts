/**
 * make bench-vm: Redis in a VM, as clients see it. One guest without Falcon and a Falcon of one replica; then as many
 * guests without Falcon, all under the same load at once, as a Falcon of three hosts has: two with a witness, and three.
 * So what several guests cost on the processors of this machine is not blamed on replication.
 *
 * All guests run on the same patched QEMU with the same arguments, apart from `falcon=`. The load is
 * redis-benchmark in the client's namespace: SET, which all guests answer alike, and TIME, which each answers otherwise.
 * JSON=1 prints one JSON object on the last line; ROUNDS= repeats; GUESTS="1 2 3" and RELEASE="immediate compared
 * synchronised" choose what is measured.
 */
import { execFileSync, spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { oneEmulated, qemuArguments } from '../src/adapters/qemu/qemu-arguments.js';
import { loadConfig } from '../src/api/directory/cluster.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { repositoryRoot } from '../src/lib/root.js';
import { sleep } from '../src/lib/time.js';

import { mean, median } from './statistics.js';

interface Load {
  readonly name: string;
  readonly clients: number;
  readonly requests: number;
  readonly command: readonly string[];
}

/** As one client process saw it. */
interface Figures {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Row extends Figures {
  readonly setup: string;
  readonly guests: number;
  readonly load: string;
}

const set = ['SET', 'key:__rand_int__', 'x'.repeat(64)];
const loads: readonly Load[] = [
  { name: 'SET, 1 connection', clients: 1, requests: 1500, command: set },
  { name: 'SET, 16 connections', clients: 16, requests: 6000, command: set },
  { name: 'TIME, 1 connection', clients: 1, requests: 1500, command: ['TIME'] },
  { name: 'TIME, 16 connections', clients: 16, requests: 6000, command: ['TIME'] },
];
/** Where each answer waits for a copy, fewer requests take as long. */
const waitingShare = 1 / 20;
const chosen = (name: string, all: string): string[] => (process.env[name] || all).split(' ');
const releases = chosen('RELEASE', 'immediate compared synchronised');
const rounds = Number(process.env['ROUNDS'] ?? '3');
const bootMs = 120_000;
const loadMs = 180_000;
const cli = join(repositoryRoot, 'dist/src/cli/main.js');
const netScript = join(repositoryRoot, 'cluster/hosts/net');
const say = (line: string): void => void process.stderr.write(`bench-vm: ${line}\n`);
const interrupt = new Interrupt();

function built(script: string): string {
  return execFileSync(join(repositoryRoot, script), {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
  }).trim();
}

/** A cluster directory; its namespaces and processes go with it. */
class Place {
  readonly directory = join(mkdtempSync(join(tmpdir(), 'falcon-bench-')), 'c');
  private readonly children: ChildProcess[] = [];

  constructor(nodes: number, lan: string, release = 'immediate') {
    this.run(
      process.execPath,
      cli,
      'init',
      this.directory,
      '--nodes',
      String(nodes),
      '--name',
      'bench',
      '--lan',
      lan,
      '--release',
      release,
    );
  }

  /** The last of the hosts votes and stores, and runs no guest. */
  makeWitness(): void {
    const path = join(this.directory, 'falcon.json');
    const config = JSON.parse(readFileSync(path, 'utf8')) as { nodes: object[] };
    config.nodes = config.nodes.map((node, i, all) => (i === all.length - 1 ? { ...node, vm: false } : node));
    writeFileSync(path, JSON.stringify(config));
  }

  run(file: string, ...args: string[]): void {
    execFileSync(file, args, { stdio: ['ignore', 'ignore', 'inherit'] });
  }

  netns(name: string): string {
    return `falcon-${loadConfig(this.directory).cluster.slice(-8)}-${name}`;
  }

  /** The guest of one host without Falcon; returns when its service answers. */
  async bootPlain(node: string, address: string, mac: string): Promise<void> {
    const image = built('cluster/guest/build');
    const { append, memoryMiB } = JSON.parse(readFileSync(join(image, 'manifest.json'), 'utf8')) as {
      append: string;
      memoryMiB: number;
    };
    const directory = join(this.directory, `plain-${node}`);
    mkdirSync(directory);
    const binary = built('cluster/qemu/build');
    const readySocket = join(directory, 'ready.sock');
    const args = qemuArguments({
      ...oneEmulated,
      disks: [],
      ready: 'service',
      binary,
      kernel: join(image, 'vmlinux'),
      initrd: join(image, 'initrd'),
      append,
      memoryMiB,
      macs: [mac],
      mtu: 1500,
      address: `${address}/24`,
      netdevs: ['ifname=vm0,script=no,downscript=no,vhost=off,vnet_hdr=off'],
      qmpSocket: join(directory, 'qmp.sock'),
      user: null,
      readySocket,
      ramPath: null,
      console: `file,path=${join(directory, 'console.log')}`,
    });
    await new Promise<void>((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`${node}: not ready within ${bootMs} ms`)), bootMs);
      const server = createServer((socket) => {
        socket.on('error', () => socket.destroy());
        socket.once('data', () => {
          clearTimeout(timer);
          server.close();
          resolve();
        });
      });
      server.listen(readySocket, () => {
        const command = ['netns', 'exec', this.netns(node), binary, ...args];
        this.children.push(spawn('ip', command, { stdio: ['ignore', 'ignore', 'inherit'] }));
      });
    });
  }

  async end(): Promise<void> {
    for (const child of this.children) child.kill('SIGKILL');
    await sleep(200);
    this.run(process.execPath, cli, 'down', this.directory);
    this.run(netScript, 'down', this.directory);
    rmSync(join(this.directory, '..'), { recursive: true, force: true });
  }
}

/** redis-benchmark against one guest. */
function benchmark(netns: string, address: string, load: Load): Promise<Figures> {
  const { clients, requests, command } = load;
  const program = ['redis-benchmark', '-h', address, '-r', '100000', '--csv'];
  const counts = ['-c', String(clients), '-n', String(requests)];
  const args = ['netns', 'exec', netns, ...program, ...counts, ...command];
  return new Promise((resolve, reject) => {
    const child = spawn('ip', args, { stdio: ['ignore', 'pipe', 'inherit'], timeout: loadMs });
    let out = '';
    child.stdout.on('data', (chunk: Buffer) => (out += chunk.toString()));
    child.once('error', reject);
    child.once('close', (code) => {
      const line = out.split('\n').find((one) => one.startsWith(`"${command[0]}`));
      if (code !== 0 || line === undefined)
        return reject(new Error(`redis-benchmark ended with ${code}: ${out}`));
      const [, perSecond = 0, , , p50Ms = 0, , p99Ms = 0] = line
        .split(',')
        .map((cell) => Number(cell.replaceAll('"', '')));
      resolve({ perSecond, p50Ms, p99Ms });
    });
  });
}

/** The median round; in a round, the mean over the guests under load. */
async function measure(
  place: Place,
  setup: string,
  guests: number,
  addresses: readonly string[],
  waits: (load: Load) => boolean = () => false,
): Promise<Row[]> {
  const rows: Row[] = [];
  const netns = place.netns('client');
  for (const each of loads) {
    const load = waits(each) ? { ...each, requests: Math.round(each.requests * waitingShare) } : each;
    const seen: Figures[] = [];
    for (let round = 0; round <= rounds; round++) {
      interrupt.check();
      const all = await Promise.all(addresses.map((address) => benchmark(netns, address, load)));
      // The first round warms up: translated code, neighbours, page cache.
      if (round === 0) continue;
      seen.push({
        perSecond: mean(all.map((one) => one.perSecond)),
        p50Ms: mean(all.map((one) => one.p50Ms)),
        p99Ms: mean(all.map((one) => one.p99Ms)),
      });
    }
    const row = {
      setup,
      guests,
      load: load.name,
      perSecond: median(seen.map((one) => one.perSecond)),
      p50Ms: median(seen.map((one) => one.p50Ms)),
      p99Ms: median(seen.map((one) => one.p99Ms)),
    };
    rows.push(row);
    say(`${setup}, ${load.name}: ${Math.round(row.perSecond)}/s, p50 ${row.p50Ms} ms, p99 ${row.p99Ms} ms`);
  }
  return rows;
}

async function plain(guests: number): Promise<Row[]> {
  const place = new Place(guests === 1 ? 1 : 3, 'learn');
  try {
    place.run(netScript, 'up', place.directory);
    const hosts = Array.from({ length: guests }, (_unused, i) => i + 1);
    say(`${guests} plain guest${guests === 1 ? '' : 's'} boot`);
    await Promise.all(
      hosts.map((i) => place.bootPlain(`h${i}`, `10.77.1.${20 + i}`, `52:54:00:fa:1c:${20 + i}`)),
    );
    await sleep(1000);
    return await measure(
      place,
      'unreplicated',
      guests,
      hosts.map((i) => `10.77.1.${20 + i}`),
    );
  } finally {
    await place.end();
  }
}

async function replicated(guests: number, release: string): Promise<Row[]> {
  const place = new Place(guests === 1 ? 1 : 3, 'flood', release);
  try {
    if (guests === 2) place.makeWitness();
    say(`a Falcon with ${guests} guest${guests === 1 ? '' : 's'} starts, ${release}`);
    place.run(process.execPath, cli, 'up', place.directory);
    await sleep(1000);
    const { vm } = loadConfig(place.directory);
    const waits = ({ command }: Load): boolean =>
      guests > 1 && (release === 'synchronised' || (release === 'compared' && command[0] === 'TIME'));
    return await measure(place, guests === 1 ? 'Falcon' : release, guests, [vm.address], waits);
  } finally {
    await place.end();
  }
}

function table(rows: readonly Row[]): string[] {
  const lines = [
    'guests  load                  setup         requests/s  of so many  of one    p50 ms    p99 ms',
  ];
  for (const row of rows) {
    const share = (guests: number): string => {
      const isPeer = (one: Row): boolean => one.setup === 'unreplicated' && one.guests === guests;
      const peer = rows.find((one) => isPeer(one) && one.load === row.load);
      return peer === undefined ? '' : `${((100 * row.perSecond) / peer.perSecond).toFixed(0)} %`;
    };
    lines.push(
      [
        String(row.guests).padStart(6),
        `  ${row.load.padEnd(20)}`,
        `  ${row.setup.padEnd(12)}`,
        row.perSecond.toFixed(0).padStart(12),
        share(row.guests).padStart(12),
        share(1).padStart(8),
        row.p50Ms.toFixed(2).padStart(10),
        row.p99Ms.toFixed(2).padStart(10),
      ].join(''),
    );
  }
  return lines;
}

const rows: Row[] = [];
for (const guests of chosen('GUESTS', '1 2 3').map(Number)) {
  rows.push(...(await plain(guests)));
  for (const release of guests === 1 ? ['immediate'] : releases)
    rows.push(...(await replicated(guests, release)));
}
rows.sort((a, b) => a.guests - b.guests || a.load.localeCompare(b.load));
process.stdout.write(`${table(rows).join('\n')}\n`);
if (process.env['JSON'] === '1') process.stdout.write(`${JSON.stringify({ rows })}\n`);
interrupt.dispose();
