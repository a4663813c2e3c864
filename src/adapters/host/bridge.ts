/**
 * The VM's taps on a host with its own network. They are created when the replica starts, and joined to
 * existing bridges.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';

import {
  type Bridge,
  type BridgePort,
  type JoinedTap,
  parsePort,
  rangeText,
  vlanBridgeOf,
  vlanRemedy,
  vlansIn,
  whyNoPort,
} from '../../lib/bridge-port.js';
import { asFalconError, errnoOf, FalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import { says } from '../../lib/processes.js';
import { innerPorts, SpanningTree } from './spanning-tree.js';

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
  const parsed = parsePort(port);
  const { bridge, vlan, trunks } = parsed;
  const [link] = links('dev', tap);
  if (link === undefined) return 'device';
  if (link.flags?.includes('UP') !== true) return 'link';
  if (link.mtu !== mtu) return 'MTU';
  const isOnVlanBridge = vlan !== null && link.master === vlanBridgeOf(parsed);
  if (link.master !== bridge && !isOnVlanBridge) {
    if (link.master === undefined || askOvs('port-to-br', tap)[0] !== bridge) return 'bridge';
    return vlan === null || askOvs('get', 'port', tap, 'tag')[0] === String(vlan) ? null : 'VLAN';
  }
  const slave = link.linkinfo?.info_slave_data;
  if (slave?.learning !== learning || slave.flood !== true) return 'port settings';
  if (vlan === null && trunks === undefined) return null;
  const all = links();
  const filters = all.some(
    ({ ifname, linkinfo }) => ifname === bridge && linkinfo?.info_data?.vlan_filtering === 1,
  );
  if (isOnVlanBridge) return !filters && missingUplinks(parsed, all).length === 0 ? null : 'VLAN';
  return (filters ? hasVlans(tap, parsed) : vlan === null) ? null : 'VLAN';
}

/** Without an access VLAN, the port keeps the bridge's default beside its trunks. */
function hasVlans(tap: string, { vlan, trunks = [] }: BridgePort): boolean {
  const wanted = new Set([...(vlan === null ? [] : [vlan]), ...vlansIn(trunks)]);
  const found = vlansOf(tap);
  return (
    found.filter((one) => wanted.has(one)).length === wanted.size &&
    (vlan === null || found.length === wanted.size)
  );
}

/** Errors: TAP_OPEN. */
function kindOf(port: string): Bridge['kind'] {
  const bridges = bridgesHere();
  const why = whyNoPort(bridges, port);
  if (why !== null) throw new FalconError('TAP_OPEN', `this host ${why}`);
  return bridges.find(({ name }) => name === parsePort(port).bridge)!.kind;
}

function attach({ tap, bridge: port, mtu, learning }: JoinedTap, kind: Bridge['kind']): void {
  const parsed = parsePort(port);
  const { bridge, vlan, trunks } = parsed;
  ip('link', 'set', tap, 'mtu', String(mtu));
  if (kind === 'openvswitch') {
    const settings = [
      // With RSTP the port forwards at once, until it receives a BPDU.
      'other_config:rstp-port-admin-edge=true',
      ...(vlan === null ? [] : [`tag=${vlan}`]),
      ...(trunks === undefined ? [] : [`trunks=${vlansIn(trunks).join(',')}`, 'vlan_mode=native-untagged']),
    ];
    // Its database outlasts the tap.
    run('ovs-vsctl', ovsTimeout, '--if-exists', 'del-port', tap);
    run('ovs-vsctl', ovsTimeout, 'add-port', bridge, tap, ...settings);
  } else {
    ip('link', 'set', tap, 'master', kind === 'plain' && vlan !== null ? makeVlanBridge(parsed) : bridge);
    ip('link', 'set', tap, 'type', 'bridge_slave', 'learning', learning ? 'on' : 'off', 'flood', 'on');
    if (kind === 'vlan-aware') setVlans(tap, parsed);
  }
  ip('link', 'set', tap, 'up');
}

function setVlans(tap: string, { vlan, trunks = [] }: BridgePort): void {
  const change = (verb: string, vid: string, ...flags: string[]): string =>
    run('bridge', 'vlan', verb, 'dev', tap, 'vid', vid, ...flags);
  if (vlan !== null) {
    const wanted = new Set([vlan, ...vlansIn(trunks)]);
    for (const other of vlansOf(tap).filter((one) => !wanted.has(one))) change('del', String(other));
  }
  for (const range of trunks) change('add', rangeText(range));
  if (vlan !== null) change('add', String(vlan), 'pvid', 'untagged');
}

/** The bridge's uplinks whose VLAN device is not up in the VLAN's bridge. */
function missingUplinks(port: BridgePort, all: readonly Link[]): Link[] {
  const isJoined = ({ ifname }: Link): boolean =>
    all.some(
      (one) =>
        one.ifname === `${ifname}.${port.vlan}` &&
        one.master === vlanBridgeOf(port) &&
        one.flags?.includes('UP'),
    );
  return all.filter((link) => link.master === port.bridge && isNic(link) && !isJoined(link));
}

/** Proxmox VE makes the same devices for its own VMs, so both can share them. Returns the name. Errors: TAP_OPEN. */
function makeVlanBridge(port: BridgePort): string {
  const [name, all] = [vlanBridgeOf(port), links()];
  const named = (wanted: string): Link | undefined => all.find(({ ifname }) => ifname === wanted);
  try {
    for (const { ifname } of missingUplinks(port, all)) {
      const device = `${ifname}.${port.vlan}`;
      requireUnused(named(device), name);
      if (named(device) === undefined)
        ip('link', 'add', 'link', ifname, 'name', device, 'type', 'vlan', 'id', String(port.vlan));
    }
  } catch (error) {
    const why = `${port.bridge} is not VLAN-aware, and it gets no bridge for VLAN ${port.vlan}`;
    throw new FalconError('TAP_OPEN', `${why} (${asFalconError(error).detail}); ${vlanRemedy}`, {
      cause: error,
    });
  }
  if (named(name) === undefined) {
    ip('link', 'add', 'name', name, 'type', 'bridge');
    // The host itself stays out of the guest's VLAN.
    says('ip', 'link', 'set', name, 'addrgenmode', 'none');
  }
  for (const { ifname } of missingUplinks(port, all))
    ip('link', 'set', `${ifname}.${port.vlan}`, 'up', 'master', name);
  ip('link', 'set', name, 'up');
  return name;
}

/** The host would lose an address on a device that joins a bridge. Errors: TAP_OPEN. */
function requireUnused(device: Link | undefined, bridge: string): void {
  if (device === undefined || device.master === bridge) return;
  const { ifname, master } = device;
  if (master !== undefined) throw new FalconError('TAP_OPEN', `${ifname} is a port of ${master}`);
  if ((says('ip', '-brief', 'address', 'show', 'dev', ifname, 'scope', 'global') ?? '').includes('/'))
    throw new FalconError('TAP_OPEN', `${ifname} has an address of this host`);
}

/** What a trial may join in place of `port`. It makes no bridge for a VLAN, since that would stay. Errors: TAP_OPEN. */
export function trialPortFor(port: string): string {
  const parsed = parsePort(port);
  if (kindOf(port) !== 'plain' || parsed.vlan === null) return port;
  const all = links();
  for (const { ifname } of missingUplinks(parsed, all))
    requireUnused(
      all.find((link) => link.ifname === `${ifname}.${parsed.vlan}`),
      vlanBridgeOf(parsed),
    );
  return parsed.bridge;
}

/** A port that leads out of the host: not one of a guest, a container, a probe or Proxmox VE's firewall. */
function isNic(link: Link): boolean {
  return link.linkinfo?.info_kind !== 'tun' && !innerPorts.test(link.ifname);
}

/** Of a port of a Linux bridge. */
export function vlansOf(device: string): number[] {
  const shown = says('bridge', '-json', '-compressvlans', 'vlan', 'show', 'dev', device);
  const ports = JSON.parse(shown || '[]') as readonly {
    readonly vlans?: readonly { readonly vlan: number; readonly vlanEnd?: number }[];
  }[];
  return vlansIn(
    ports.flatMap(({ vlans = [] }) => vlans.map(({ vlan, vlanEnd = vlan }) => [vlan, vlanEnd] as const)),
  );
}

/** Gives `work` a device that is on the same network as a NIC at `port`. Errors: TAP_OPEN. */
export async function onNetwork<T>(port: string, work: (device: string) => Promise<T>): Promise<T> {
  const kind = kindOf(port);
  if (kind !== 'openvswitch' && parsePort(port).vlan === null) return work(parsePort(port).bridge);
  const tap = `probe${randomBytes(4).toString('hex')}`;
  const { mtu } = links().find(({ ifname }) => ifname === parsePort(port).bridge) ?? { mtu: 1500 };
  ip('link', 'add', tap, 'address', highAddress(), 'type', 'veth', 'peer', 'name', `${tap}p`);
  using _ = onExit(() => remove(tap));
  attach({ tap, bridge: port, mtu, learning: true }, kind);
  ip('link', 'set', `${tap}p`, 'up');
  await new SpanningTree().awaitForwarding([tap], () => undefined);
  return await work(`${tap}p`);
}

/** Makes a veth pair with one end on the bridge, and the other, of the same name, in `netns`. Errors: TAP_OPEN. */
export function joinVeth(joined: JoinedTap, netns: string): void {
  const { tap, mtu } = joined;
  const kind = kindOf(joined.bridge);
  const peer = ['peer', 'name', tap, 'mtu', String(mtu), 'netns', netns];
  ip('link', 'add', tap, 'address', highAddress(), 'type', 'veth', ...peer);
  attach(joined, kind);
}

/**
 * A bridge takes the lowest MAC address of its ports, and the host uses that address. A tap with a lower one
 * would make the host unreachable until its neighbours' caches expire.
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
