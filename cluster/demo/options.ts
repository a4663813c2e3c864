/** What the demo is asked for, in environment variables, so that `make demo SEED=7` just works. */
import { FalconError } from '../../src/lib/errors.js';
import type { ReleaseMode } from '../../src/lib/release-mode.js';

export interface DemoOptions {
  readonly hosts: number;
  readonly kills: number;
  /** A killed host is started again, and made a full copy, before the next kill. */
  readonly revive: boolean;
  readonly seed: number;
  /** How long the client rests before each kill, in seconds. */
  readonly idleS: number;
  /** How long it writes before the first kill and after each, in seconds. */
  readonly writeS: number;
  readonly depth: number;
  /** Further clients, which share keys. */
  readonly sharing: number;
  readonly lan: 'flood' | 'learn';
  readonly durability: 'disk' | 'memory';
  readonly release: ReleaseMode;
  readonly json: boolean;
  /** Where the logs of daemons and guests are left; null: nowhere. */
  readonly logs: string | null;
}

export const demoHelp = `usage: make demo [NAME=VALUE]...

Starts a cluster of network namespaces on this machine, kills the primary under a client, and reports.

  SERVICE=redis  or ssh: one session that counts; or https: connections old and fresh; or outgoing:
                 the guest downloads, and uses DNS, NTP and DHCP; or postgres: an installed Debian
                 with a database on its disk. These four take KILLS, SEED, WRITE, RELEASE, JSON
                 and LOGS, and bring killed hosts back                    [redis]

  HOSTS=N        3, 5 or 7 hosts                                    [3]
  KILLS=N        how many primaries are killed, one after another   [1]
  REVIVE=1       bring a killed host back before the next is killed [1 if there are too few hosts for KILLS]
  SEED=N         decides the moments of the kills and the values    [random]
  IDLE=SECONDS   the client rests this long before each kill        [0]
  WRITE=SECONDS  it writes this long before and after               [3]
  DEPTH=N        requests in flight                                 [1]
  SHARING=N      further clients that write and read shared keys    [3]
  LAN=flood      or learn                                           [flood]
  DURABILITY=disk or memory                                         [disk]
  RELEASE=compared, immediate or synchronised: when answers leave   [compared]
  JSON=1         the last line is one JSON object
  LOGS=DIR       leave the logs of daemons and guests there

Exit status: 0 if nothing was lost, nothing was wrong and the connections survived; 1 if not; 2 wrong usage.`;

/** Services that do not survive with `output.release: immediate`. */
export const services = ['ssh', 'https', 'outgoing', 'postgres'] as const;
export type Service = (typeof services)[number];

export interface ServiceDemoOptions {
  readonly service: Service;
  readonly kills: number;
  readonly seed: number;
  readonly writeS: number;
  readonly release: ReleaseMode;
  readonly json: boolean;
  readonly logs: string | null;
}

export interface DivergenceDemoOptions {
  readonly seed: number;
  /** How long the client writes before the fault, and between the steps, in seconds. */
  readonly writeS: number;
  readonly depth: number;
  readonly durability: 'disk' | 'memory';
  readonly json: boolean;
  readonly logs: string | null;
}

export const divergenceDemoHelp = `usage: make demo-divergence [NAME=VALUE]...

Starts a cluster of three on this machine, flips one bit in the memory of one backup's guest under a client, and shows
how that is found and healed; then kills the primary, lets the healed guest serve, and reads everything back.

  SEED=N         decides which backup, which key and which bit      [random]
  WRITE=SECONDS  the client writes this long before and after       [3]
  DEPTH=N        requests in flight                                 [1]
  DURABILITY=disk or memory                                         [disk]
  JSON=1         the last line is one JSON object
  LOGS=DIR       leave the logs of daemons and guests there

Exit status: 0 if the fault was found by the first check of the bytes, no later than half a second beyond the checking
period, and healed, and the client saw nothing of it; 1 if not; 2 wrong usage.`;

export interface TroubleDemoOptions {
  readonly seed: number;
  readonly writeS: number;
  readonly json: boolean;
  readonly logs: string | null;
}

export const troubleDemoHelp = `usage: make demo-trouble [NAME=VALUE]...

Starts a cluster of three on this machine, and lets the primary have trouble under a client: bad memory is reported for its host, the disk
of its log turns slow, the service hangs in its guest alone, and its guest's kernel panics. A table says who noticed what, after how many
ms, what was done and why, and how long the client waited.

  SEED=N         what the client writes                             [random]
  WRITE=SECONDS  the client writes this long before and after       [2]
  JSON=1         the last line is one JSON object
  LOGS=DIR       leave the logs of daemons and guests there

Exit status: 0 if the VM went on each time and nothing was lost; 1 if not; 2 wrong usage.`;

export interface FleetDemoOptions {
  readonly seed: number;
  /** A host is emptied for maintenance first. */
  readonly maintain: boolean;
  readonly json: boolean;
}

export const fleetDemoHelp = `usage: make demo-fleet [NAME=VALUE]...

Starts five machines on this one, with a power control each, and three VMs on them. One machine dies and is reset, two die for good and are
switched off, one after the other. A table says what became of each, when all VMs had three copies again, and how long clients waited.

  SEED=N         what the clients write                             [1]
  MAINTAIN=1     first all replicas are moved off a host, as for an update of its firmware
  JSON=1         the last line is one JSON object

Exit status: 0 if all VMs went on and have three copies in the end; 1 if not; 2 wrong usage.`;

export interface RdmaDemoOptions {
  /** RDMA devices of this host; none: the demo runs in the test bed. */
  readonly devices: readonly string[];
  readonly guests: number;
  readonly release: 'compared' | 'synchronised';
  readonly slow: number;
  readonly seed: number;
  readonly json: boolean;
  readonly logs: string | null;
}

export const rdmaDemoHelp = `usage: make demo-rdma [NAME=VALUE]...

Runs Redis in a KVM guest with a disk, on three replicas over the verbs fabric. While a client writes on one connection, leadership
is transferred and the new primary is killed. That replica then rejoins. Every acknowledged write is read back, and looked up in the
disk image. Without RDMA= it runs in the test bed (cluster/softroce), which needs neither KVM nor an RDMA NIC.

  RDMA=A[,B,C]   use this host's KVM and these RDMA devices instead of the test bed
  GUESTS=N       2: the third replica is a witness; or 3            [2]
  RELEASE=MODE   compared or synchronised                           [compared]
  SLOW=N         slow the bed's clock N times, 4 to 32              [16]
  SEED=N         what the client writes                             [random]
  JSON=1         the last line is one JSON object
  LOGS=DIR       keep the logs of daemons and guests there

Exit status: 0 if no acknowledged write was lost and the connection survived; 1 if not; 2 wrong usage.`;

type Environment = Readonly<Record<string, string | undefined>>;

/** Errors: USAGE. */
export function demoOptions(env: Environment, randomSeed: number): DemoOptions {
  const kills = integer(env, 'KILLS', 1, 1, 1000);
  const hosts = integer(env, 'HOSTS', 3, 3, 7);
  if (hosts % 2 === 0) wrong('HOSTS', 'must be 3, 5 or 7');
  const survives = (hosts - 1) / 2;
  const revive = choice(env, 'REVIVE', kills > survives ? ['1', '0'] : ['0', '1']) === '1';
  if (kills > survives && !revive)
    wrong('KILLS', `${hosts} hosts survive ${survives} at most, without REVIVE=1`);
  return {
    hosts,
    kills,
    revive,
    seed: integer(env, 'SEED', randomSeed, 0, 2 ** 32 - 1),
    idleS: integer(env, 'IDLE', 0, 0, 3600),
    writeS: integer(env, 'WRITE', 3, 1, 600),
    depth: integer(env, 'DEPTH', 1, 1, 256),
    sharing: integer(env, 'SHARING', 3, 0, 64),
    lan: choice(env, 'LAN', ['flood', 'learn']),
    durability: choice(env, 'DURABILITY', ['disk', 'memory']),
    release: choice(env, 'RELEASE', ['compared', 'immediate', 'synchronised']),
    json: choice(env, 'JSON', ['0', '1']) === '1',
    logs: given(env, 'LOGS') ?? null,
  };
}

/** Errors: USAGE. */
export function serviceDemoOptions(env: Environment, randomSeed: number): ServiceDemoOptions {
  return {
    service: choice(env, 'SERVICE', services),
    kills: integer(env, 'KILLS', 1, 1, 1000),
    seed: integer(env, 'SEED', randomSeed, 0, 2 ** 32 - 1),
    writeS: integer(env, 'WRITE', 3, 1, 600),
    release: choice(env, 'RELEASE', ['compared', 'synchronised', 'immediate']),
    json: choice(env, 'JSON', ['0', '1']) === '1',
    logs: given(env, 'LOGS') ?? null,
  };
}

/** Errors: USAGE. */
export function divergenceDemoOptions(env: Environment, randomSeed: number): DivergenceDemoOptions {
  return {
    seed: integer(env, 'SEED', randomSeed, 0, 2 ** 32 - 1),
    writeS: integer(env, 'WRITE', 3, 1, 600),
    depth: integer(env, 'DEPTH', 1, 1, 256),
    durability: choice(env, 'DURABILITY', ['disk', 'memory']),
    json: choice(env, 'JSON', ['0', '1']) === '1',
    logs: given(env, 'LOGS') ?? null,
  };
}

/** Errors: USAGE. */
export function troubleDemoOptions(env: Environment, randomSeed: number): TroubleDemoOptions {
  return {
    seed: integer(env, 'SEED', randomSeed, 0, 2 ** 32 - 1),
    writeS: integer(env, 'WRITE', 2, 1, 600),
    json: choice(env, 'JSON', ['0', '1']) === '1',
    logs: given(env, 'LOGS') ?? null,
  };
}

/** Errors: USAGE. */
export function rdmaDemoOptions(env: Environment, randomSeed: number): RdmaDemoOptions {
  const devices = given(env, 'RDMA')?.split(',') ?? [];
  if (devices.length > 3 || devices.some((name) => !/^[A-Za-z0-9][\w.-]*$/.test(name)))
    wrong('RDMA', `must name 1 to 3 RDMA devices, like mlx5_0,mlx5_1, not ${devices.join()}`);
  return {
    devices,
    guests: integer(env, 'GUESTS', 2, 2, 3),
    release: choice(env, 'RELEASE', ['compared', 'synchronised']),
    slow: integer(env, 'SLOW', 16, 4, 32),
    seed: integer(env, 'SEED', randomSeed, 0, 2 ** 32 - 1),
    json: choice(env, 'JSON', ['0', '1']) === '1',
    logs: given(env, 'LOGS') ?? null,
  };
}

/** An empty value is none: make passes those on. */
function given(env: Environment, name: string): string | undefined {
  const value = env[name];
  return value === '' ? undefined : value;
}

function integer(env: Environment, name: string, fallback: number, min: number, max: number): number {
  const value = given(env, name);
  if (value === undefined) return fallback;
  const number = Number(value);
  if (!/^\d+$/.test(value) || number < min || number > max)
    wrong(name, `must be ${min} to ${max}, not ${value}`);
  return number;
}

function choice<const T extends string>(env: Environment, name: string, allowed: readonly [T, ...T[]]): T {
  const value = given(env, name) ?? allowed[0];
  return allowed.find((one) => one === value) ?? wrong(name, `must be ${allowed.join(' or ')}, not ${value}`);
}

function wrong(name: string, what: string): never {
  throw new FalconError('USAGE', `${name} ${what}`);
}

/** Errors: USAGE. */
export function fleetDemoOptions(env: Environment): FleetDemoOptions {
  return {
    seed: integer(env, 'SEED', 1, 0, 2 ** 32 - 1),
    maintain: choice(env, 'MAINTAIN', ['0', '1']) === '1',
    json: choice(env, 'JSON', ['0', '1']) === '1',
  };
}
