/**
 * Where a NIC joins a host's network: `br0`, `br0:20` for VLAN 20 of that bridge, and with `:trunk=10+30-39` behind
 * either, also these VLANs with their tags. No interface has a colon in its name.
 */
import { bounds } from './bounds.js';

export type VlanRange = readonly [first: number, last: number];

export interface BridgePort {
  readonly bridge: string;
  /** The NIC's frames are untagged in the guest; null: the bridge's default. */
  readonly vlan: number | null;
  /** The VLANs whose frames the guest tags itself. Absent: none. */
  readonly trunks?: readonly VlanRange[];
}

export const vlanMax = 4094;

/** What is no VLAN from 1 to 4094 stays a part of the name, which no bridge then has. */
export function parsePort(text: string): BridgePort {
  const [, rest = text, list] = /^(.*):trunk=([\d+-]+)$/.exec(text) ?? [];
  const trunks = list === undefined ? undefined : parseVlans(list.split('+'));
  if (trunks === null) return { bridge: text, vlan: null };
  const [, bridge, vlan] = /^(.*):([1-9]\d*)$/.exec(rest) ?? [];
  const access = bridge !== undefined && Number(vlan) <= vlanMax;
  return {
    ...(access ? { bridge, vlan: Number(vlan) } : { bridge: rest, vlan: null }),
    ...(trunks && { trunks }),
  };
}

/** Each text is like `10` or `30-39`; null: one is not. */
export function parseVlans(texts: readonly string[]): VlanRange[] | null {
  const ranges = texts.map((text): VlanRange => {
    const [, first = 0, last = first] = /^(\d+)(?:-(\d+))?$/.exec(text) ?? [];
    return [Number(first), Number(last)];
  });
  return ranges.every(([first, last]) => first >= 1 && first <= last && last <= vlanMax) ? ranges : null;
}

export function rangeText([first, last]: VlanRange): string {
  return first === last ? String(first) : `${first}-${last}`;
}

export function vlansIn(ranges: readonly VlanRange[]): number[] {
  return ranges.flatMap(([first, last]) => Array.from({ length: last - first + 1 }, (_, i) => first + i));
}

export function portText({ bridge, vlan, trunks }: BridgePort): string {
  const trunk = trunks === undefined ? '' : `:trunk=${trunks.map(rangeText).join('+')}`;
  return `${vlan === null ? bridge : `${bridge}:${vlan}`}${trunk}`;
}

/** A bridge without VLAN filtering gets a second one for each VLAN, with the name that Proxmox VE gives it. */
export function vlanBridgeOf({ bridge, vlan }: BridgePort): string {
  return `${bridge}v${vlan}`;
}

export interface Bridge {
  readonly name: string;
  readonly kind: 'plain' | 'vlan-aware' | 'openvswitch';
  readonly mtu: number;
  /** It has a port other than those of guests. */
  readonly hasUplink: boolean;
}

/** Completes "the host ..."; null: a NIC can join there. */
export function whyNoPort(bridges: readonly Pick<Bridge, 'name' | 'kind'>[], port: string): string | null {
  const parsed = parsePort(port);
  const { bridge, vlan, trunks } = parsed;
  const found = bridges.find(({ name }) => name === bridge);
  const there =
    bridges.length === 0 ? 'it has none' : `there are ${bridges.map(({ name }) => name).join(', ')}`;
  if (found === undefined) return `has no bridge ${bridge} (${there})`;
  if (vlan === null || found.kind !== 'plain') return null;
  const isPossible = trunks === undefined && vlanBridgeOf(parsed).length <= bounds.interfaceNameMaxChars;
  return isPossible ? null : `cannot tag VLAN ${vlan}: ${bridge} is not VLAN-aware; ${vlanRemedy}`;
}

export const vlanRemedy =
  'turn its vlan_filtering on (bridge-vlan-aware in /etc/network/interfaces), or name a bridge on that VLAN with --bridge';

export interface JoinedTap {
  readonly tap: string;
  /** With its VLAN, if it has one. */
  readonly bridge: string;
  readonly mtu: number;
  /**
   * Whether the bridge learns the VM's location from the guest's frames. False: every host's guest must
   * receive the VM's traffic.
   */
  readonly learning: boolean;
}
