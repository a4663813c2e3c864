/** Inspects a host for the resources and settings that replicas depend on. */
import { execFileSync } from 'node:child_process';
import {
  accessSync,
  closeSync,
  existsSync,
  fdatasyncSync,
  lstatSync,
  openSync,
  readdirSync,
  rmSync,
  statfsSync,
  writeSync,
} from 'node:fs';
import { networkInterfaces, release } from 'node:os';
import { dirname, join, resolve } from 'node:path';

import type { Bridge } from '../lib/bridge-port.js';
import { swtpmProgram } from '../lib/bundled.js';
import { version } from '../lib/formats.js';
import { nodeNeeded } from '../lib/node-version.js';
import { onExit } from '../lib/on-exit.js';
import { readTrimmed } from '../lib/optional-file.js';
import { says } from '../lib/processes.js';
import { monotonicMs } from '../lib/time.js';
import { bridgesHere } from './host/bridge.js';
import { confinement, type Confinement } from './host/confinement.js';
import { hasKvm } from './qemu/accelerator.js';
import {
  dropsInvalid,
  familiesDroppingInvalid,
  forwards,
  type Verdicts,
  verdictsOf,
} from './host/firewall.js';
import { SpanningTree } from './host/spanning-tree.js';
import { type Unconfined, whyUnconfined } from './qemu/confinement.js';
import { type ConfiguredVm, installedQemu, newerQemuVersion, qemuVersionOf } from './qemu/qemu-version.js';

export interface RdmaPort {
  readonly device: string;
  readonly port: number;
  /** Its GID types, by the kernel's names. */
  readonly gids: readonly string[];
}

export interface HostFacts {
  readonly kernel: string;
  readonly node: string;
  /** The oldest major version of Node.js that the host's Falcon runs on. */
  readonly nodeNeeded: number;
  readonly root: boolean;
  readonly kvm: boolean;
  /** /dev/net/tun can be opened. */
  readonly tun: boolean;
  readonly realtime: boolean;
  /** Of this process; null: no limit. */
  readonly memlockBytes: number | null;
  readonly shmFreeBytes: number;
  /** Of the file system that the log is on. */
  readonly diskFreeBytes: number;
  /** The space that the log and the disk images already use there. */
  readonly diskUsedBytes: number;
  /** The latencies of 4 KiB fsyncs on that disk, in ms, sorted; empty: it is not writable. */
  readonly forcesMs: readonly number[];
  readonly clockSource: string;
  /** null: no time service reports it. */
  readonly clockSynchronised: boolean | null;
  /** The clock's frequency error in ppm, according to the time service; null: not reported. */
  readonly clockDriftPpm: number | null;
  /** The host's firewall filters bridged traffic. */
  readonly bridgeFiltered: boolean;
  /** Its policy for forwarded packets that match no rule; null: unknown. */
  readonly forwarding: 'accepted' | 'dropped' | null;
  /** Bridge rules drop frames that match no other rule, regardless of `bridgeFiltered`. */
  readonly bridgeDrops: boolean;
  /** It drops bridged packets that connection tracking finds invalid. */
  readonly dropsInvalid: boolean;
  /** Connection tracking accepts a connection whose handshake it has not seen. */
  readonly picksUpConnections: boolean;
  /** For how many seconds STP blocks a new port, by the name of each bridge that has STP and an uplink. */
  readonly stpDelays: Readonly<Record<string, number>>;
  /** Those that are up. */
  readonly rdmaPorts: readonly RdmaPort[];
  /** The MTU in bytes, by the name of the bridge. */
  readonly bridges: Readonly<Record<string, number>>;
  /** By interface. */
  readonly addresses: Readonly<Record<string, readonly string[]>>;
  readonly version: string;
  /** Versions of Debian's QEMU source. `newer` is from this host's apt lists. null: unknown. */
  readonly qemu: { readonly installed: string; readonly newer: string | null } | null;
  readonly numa: { readonly nodes: number; readonly balancing: boolean };
  readonly confinement: Confinement;
  /** Why QEMU would run without Landlock; null: it is confined. */
  readonly unconfined: Unconfined | null;
  /** Its swtpm is the system's, and not the package's. */
  readonly systemSwtpm: boolean;
  /** When the facts were collected, in ms since 1970. */
  readonly timeMs: number;
}

const blockBytes = 512;
const forces = 50;
const forcedBytes = 4096;

/**
 * `wanted`: a path on the disk to measure, which need not exist yet. A temporary file is written there.
 * `daemon`: the pid of the replica's daemon, if it runs.
 */
export function hostFacts(
  wanted: string,
  vm: ConfiguredVm | null = null,
  daemon: number | null = null,
): HostFacts {
  const directory = existingPart(resolve(wanted));
  const bridgeFiltered = readTrimmed('/proc/sys/net/bridge/bridge-nf-call-iptables') === '1';
  const rules = firewallRules(bridgeFiltered);
  const bridges = bridgesHere();
  const binary = installedQemu(vm);
  const installed = binary === null ? null : qemuVersionOf(binary);
  return {
    kernel: release(),
    node: process.versions.node,
    nodeNeeded,
    root: process.geteuid?.() === 0,
    kvm: hasKvm(),
    tun: may(() => accessSync('/dev/net/tun')),
    realtime: may(() => execFileSync('chrt', ['--rr', '1', 'true'], { stdio: 'ignore' })),
    memlockBytes: memlock(),
    shmFreeBytes: freeBytes('/dev/shm'),
    diskFreeBytes: freeBytes(directory),
    diskUsedBytes: usedBytes(wanted),
    forcesMs: measureForces(directory),
    clockSource: readTrimmed('/sys/devices/system/clocksource/clocksource0/current_clocksource') ?? 'unknown',
    clockSynchronised: synchronised(),
    clockDriftPpm: clockDrift(),
    bridgeFiltered,
    forwarding: rules === null ? null : rules.forwarded ? 'accepted' : 'dropped',
    bridgeDrops: rules?.bridged === false,
    dropsInvalid: rules?.dropsInvalid === true,
    picksUpConnections: readTrimmed('/proc/sys/net/netfilter/nf_conntrack_tcp_loose') !== '0',
    stpDelays: stpDelays(bridges),
    rdmaPorts: rdmaPorts(),
    bridges: Object.fromEntries(bridges.map(({ name, mtu }) => [name, mtu])),
    addresses: Object.fromEntries(
      Object.entries(networkInterfaces()).map(([name, all = []]) => [
        name,
        all.map(({ address }) => address),
      ]),
    ),
    version,
    qemu: installed === null ? null : { installed, newer: newerQemuVersion(installed) },
    numa: numaFacts(),
    confinement: confinement(daemon),
    unconfined: whyUnconfined(binary),
    systemSwtpm: swtpmProgram === '/usr/bin/swtpm',
    timeMs: Date.now(),
  };
}

function may(deed: () => unknown): boolean {
  try {
    deed();
    return true;
  } catch {
    return false;
  }
}

export function numaFacts(): HostFacts['numa'] {
  const folder = '/sys/devices/system/node';
  const nodes = existsSync(folder) ? readdirSync(folder).filter((name) => /^node\d+$/.test(name)).length : 1;
  return { nodes, balancing: (readTrimmed('/proc/sys/kernel/numa_balancing') ?? '0') !== '0' };
}

function memlock(): number | null {
  const limit = /^Max locked memory\s+(\S+)/m.exec(readTrimmed('/proc/self/limits') ?? '')?.[1];
  return limit === undefined || limit === 'unlimited' ? null : Number(limit);
}

export function freeBytes(path: string): number {
  const { bavail, bsize } = statfsSync(path);
  return bavail * bsize;
}

/** The nearest directory above `path` that exists, or itself. */
export function existingPart(path: string): string {
  return existsSync(path) ? path : existingPart(dirname(path));
}

/** Allocated bytes, since guest images are sparse. */
export function usedBytes(path: string): number {
  try {
    const found = lstatSync(path);
    const own = found.blocks * blockBytes;
    if (!found.isDirectory()) return own;
    return readdirSync(path).reduce((sum, name) => sum + usedBytes(join(path, name)), own);
  } catch {
    // There is nothing yet, or the log has just released a segment.
    return 0;
  }
}

function measureForces(directory: string): number[] {
  const path = join(directory, `.falcon-doctor-${process.pid}`);
  let file: number;
  try {
    file = openSync(path, 'wx', 0o600);
  } catch {
    return [];
  }
  using _ = onExit(() => {
    closeSync(file);
    rmSync(path, { force: true });
  });
  const block = Buffer.alloc(forcedBytes, 1);
  return Array.from({ length: forces }, () => {
    writeSync(file, block);
    const before = monotonicMs();
    fdatasyncSync(file);
    return monotonicMs() - before;
  }).sort((a, b) => a - b);
}

function synchronised(): boolean | null {
  const said = says('timedatectl', 'show', '--property=NTPSynchronized', '--value');
  return said === 'yes' ? true : said === 'no' ? false : null;
}

function clockDrift(): number | null {
  // Its eighth field is a frequency in ppm.
  const chrony = says('chronyc', '-c', 'tracking')?.split(',')[7];
  if (chrony !== undefined && chrony !== '') return Number(chrony);
  const systemd = says('timedatectl', 'show-timesync', '--property=Frequency', '--value');
  // In the kernel's format: fixed point with 16 fractional bits.
  return systemd === null || systemd === '' ? null : Number(systemd) / 65_536;
}

/** null: no firewall tool is available. */
function firewallRules(bridgeFiltered: boolean): (Verdicts & { readonly dropsInvalid: boolean }) | null {
  const listed = says('nft', '--json', 'list', 'ruleset');
  // That list omits the legacy iptables rules.
  const table = says('iptables', '-S');
  if (listed === null && table === null) return null;
  const { forwarded, bridged } = listed === null ? { forwarded: true, bridged: true } : verdictsOf(listed);
  const families = listed === null ? [] : familiesDroppingInvalid(listed);
  const ipDrops = families.length > 0 || dropsInvalid(table ?? '');
  return {
    ...{ forwarded: forwarded && (table === null || forwards(table)), bridged },
    dropsInvalid: families.includes('bridge') || (bridgeFiltered && ipDrops),
  };
}

function stpDelays(bridges: readonly Bridge[]): Record<string, number> {
  const stp = new SpanningTree();
  const delays = bridges.map(
    ({ name, hasUplink }) => [name, hasUplink ? stp.delaySeconds(name) : 0] as const,
  );
  return Object.fromEntries(delays.filter(([, seconds]) => seconds > 0));
}

function rdmaPorts(): RdmaPort[] {
  const devices = '/sys/class/infiniband';
  if (!existsSync(devices)) return [];
  return readdirSync(devices).flatMap((device) =>
    readdirSync(join(devices, device, 'ports'))
      .filter(
        (port) => readTrimmed(join(devices, device, 'ports', port, 'state'))?.includes('ACTIVE') === true,
      )
      .map((port) => ({ device, port: Number(port), gids: gidKinds(join(devices, device, 'ports', port)) })),
  );
}

/** Over Ethernet, replicas need RoCE v2 GIDs. */
function gidKinds(port: string): string[] {
  const types = join(port, 'gid_attrs/types');
  if (!existsSync(types)) return [];
  // Reading an entry that is not used fails.
  return [...new Set(readdirSync(types).flatMap((index) => readTrimmed(join(types, index)) ?? []))];
}
