/** The VM's taps on a host with a network of its own: made when its replica starts, and joined to bridges that are there. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';

import { parsePort, whyNoPort } from '../../lib/bridge-port.js';
import type { Bridge, JoinedTap } from '../../lib/bridge-port.js';
import { errnoOf, FalconError } from '../../lib/errors.js';
import { says } from '../../lib/processes.js';

interface Link {
  readonly ifname: string;
  readonly mtu: number;
  readonly address?: string;
  readonly master?: string;
  readonly flags?: readonly string[];
  readonly linkinfo?: {
    readonly info_slave_data?: { readonly learning?: boolean; readonly flood?: boolean };
    readonly info_kind?: string;
    readonly info_data?: { readonly vlan_filtering?: number };
  };
}

/** Without it, ovs-vsctl waits for ever for a daemon that does not run. */
const ovsTimeout = '--timeout=10';

/** Makes what is missing. Errors: TAP_OPEN. */
export function joinBridges(taps: readonly JoinedTap[]): void {
  for (const joined of taps) {
    const { tap } = joined;
    const kind = kindOf(joined.bridge);
    if (!isTap(tap)) {
      ip('tuntap', 'add', 'dev', tap, 'mode', 'tap', 'user', '0');
      ip('link', 'set', tap, 'address', highAddress());
    }
    attach(joined, kind);
  }
}

/** Returns what the tap had lost; null: nothing. Errors: TAP_OPEN. */
export function restoreTap(joined: JoinedTap): string | null {
  const lost = lostBy(joined);
  if (lost !== null) joinBridges([joined]);
  return lost;
}

function lostBy({ tap, bridge: port, mtu, learning }: JoinedTap): string | null {
  const { bridge, vlan } = parsePort(port);
  const [link] = links('dev', tap);
  if (link === undefined) return 'device';
  if (link.flags?.includes('UP') !== true) return 'link';
  if (link.mtu !== mtu) return 'MTU';
  if (link.master !== bridge) {
    if (link.master === undefined || askOvs('port-to-br', tap)[0] !== bridge) return 'bridge';
    return vlan === null || askOvs('get', 'port', tap, 'tag')[0] === String(vlan) ? null : 'VLAN';
  }
  const slave = link.linkinfo?.info_slave_data;
  if (slave?.learning !== learning || slave.flood !== true) return 'port settings';
  return vlan === null || vlansOf(tap).join() === String(vlan) ? null : 'VLAN';
}

/** Errors: TAP_OPEN. */
function kindOf(port: string): Bridge['kind'] {
  const bridges = bridgesHere();
  const why = whyNoPort(bridges, port);
  if (why !== null) throw new FalconError('TAP_OPEN', `this host ${why}`);
  return bridges.find(({ name }) => name === parsePort(port).bridge)!.kind;
}

function attach({ tap, bridge: port, mtu, learning }: JoinedTap, kind: Bridge['kind']): void {
  const { bridge, vlan } = parsePort(port);
  ip('link', 'set', tap, 'mtu', String(mtu));
  if (kind === 'openvswitch') {
    // Its database outlasts the tap.
    run('ovs-vsctl', ovsTimeout, '--if-exists', 'del-port', tap);
    run('ovs-vsctl', ovsTimeout, 'add-port', bridge, tap, ...(vlan === null ? [] : [`tag=${vlan}`]));
  } else {
    ip('link', 'set', tap, 'master', bridge);
    ip('link', 'set', tap, 'type', 'bridge_slave', 'learning', learning ? 'on' : 'off', 'flood', 'on');
    if (vlan !== null) {
      for (const other of vlansOf(tap).filter((one) => one !== vlan))
        run('bridge', 'vlan', 'del', 'dev', tap, 'vid', String(other));
      run('bridge', 'vlan', 'add', 'dev', tap, 'vid', String(vlan), 'pvid', 'untagged');
    }
  }
  ip('link', 'set', tap, 'up');
}

/** Of a port of a Linux bridge. */
export function vlansOf(device: string): number[] {
  const ports = JSON.parse(says('bridge', '-json', 'vlan', 'show', 'dev', device) || '[]') as readonly {
    readonly vlans?: readonly { readonly vlan: number }[];
  }[];
  return ports.flatMap(({ vlans = [] }) => vlans.map(({ vlan }) => vlan));
}

/** Gives `work` a device that is on the same network as a NIC at `port`. Errors: TAP_OPEN. */
export async function onNetwork<T>(port: string, work: (device: string) => Promise<T>): Promise<T> {
  const kind = kindOf(port);
  if (kind !== 'openvswitch' && parsePort(port).vlan === null) return work(port);
  const tap = `probe${randomBytes(4).toString('hex')}`;
  const { mtu } = links().find(({ ifname }) => ifname === parsePort(port).bridge) ?? { mtu: 1500 };
  ip('link', 'add', tap, 'address', highAddress(), 'type', 'veth', 'peer', 'name', `${tap}p`);
  try {
    attach({ tap, bridge: port, mtu, learning: true }, kind);
    ip('link', 'set', `${tap}p`, 'up');
    return await work(`${tap}p`);
  } finally {
    remove(tap);
  }
}

/**
 * A bridge takes the lowest address of what is in it, and the host has its own address on the bridge: were the tap's lower, nobody would find the host until
 * they had forgotten the one before.
 */
function highAddress(): string {
  return ['fe', ...(randomBytes(5).toString('hex').match(/../g) ?? [])].join(':');
}

/** Removes those that are there. */
export function leaveBridges(taps: readonly string[]): void {
  for (const tap of taps) if (isTap(tap)) remove(tap);
}

function remove(device: string): void {
  askOvs('--if-exists', 'del-port', device);
  ip('link', 'delete', device);
}

/** Linux's and Open vSwitch's. */
export function bridgesHere(): Bridge[] {
  const all = links();
  const linux = all
    .filter(({ linkinfo }) => linkinfo?.info_kind === 'bridge')
    .map(({ ifname: name, mtu, linkinfo }): Bridge => ({
      ...{ name, mtu, kind: linkinfo?.info_data?.vlan_filtering === 1 ? 'vlan-aware' : 'plain' },
      hasUplink: all.some((port) => port.master === name && !isGuestPort(port)),
    }));
  const named = (name: string): Link | undefined => all.find(({ ifname }) => ifname === name);
  const ovs = askOvs('list-br').map((name): Bridge => ({
    ...{ name, mtu: named(name)?.mtu ?? 1500, kind: 'openvswitch' },
    // A bridge that stands for a VLAN has the uplink of its parent.
    hasUplink: askOvs('list-ifaces', ...askOvs('br-to-parent', name)).some(
      (port) => !isGuestPort(named(port)),
    ),
  }));
  return [...linux, ...ovs];
}

/** By the addresses and names that Falcon, libvirt and Proxmox VE give their taps. Another tap may be a VPN's. */
function isGuestPort(link: Link | undefined): boolean {
  if (link?.linkinfo?.info_kind !== 'tun') return false;
  return link.address?.startsWith('fe:') === true || /^tap\d+i\d+$|-nic$/.test(link.ifname);
}

function links(...which: string[]): Link[] {
  return JSON.parse(says('ip', '-json', '-details', 'link', 'show', ...which) ?? '[]') as Link[];
}

/** Nothing on a host without Open vSwitch. */
function askOvs(...args: string[]): string[] {
  return says('ovs-vsctl', ovsTimeout, ...args)?.match(/\S+/g) ?? [];
}

function isTap(name: string): boolean {
  return (says('ip', '-brief', 'link', 'show', 'dev', name, 'type', 'tun') ?? '') !== '';
}

/** Errors: TAP_OPEN. */
export function ip(...args: string[]): string {
  return run('ip', ...args);
}

function run(program: string, ...args: string[]): string {
  try {
    return execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
  } catch (error) {
    const stderr = (error as { stderr?: string }).stderr?.trim();
    const why = stderr || (errnoOf(error) ?? 'it failed');
    throw new FalconError('TAP_OPEN', `${program} ${args.join(' ')}: ${why}`, { cause: error });
  }
}
