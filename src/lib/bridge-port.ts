/** Where a NIC joins a host's network: `br0`, or `br0:20` for VLAN 20 of that bridge. No interface has a colon in its name. */

export interface BridgePort {
  readonly bridge: string;
  /** The NIC's frames are untagged in the guest; null: the bridge's default. */
  readonly vlan: number | null;
}

const vlanMax = 4094;

/** What is no VLAN from 1 to 4094 stays a part of the name, which no bridge then has. */
export function parsePort(text: string): BridgePort {
  const [, bridge, vlan] = /^(.*):([1-9]\d*)$/.exec(text) ?? [];
  return bridge !== undefined && Number(vlan) <= vlanMax
    ? { bridge, vlan: Number(vlan) }
    : { bridge: text, vlan: null };
}

export function portText({ bridge, vlan }: BridgePort): string {
  return vlan === null ? bridge : `${bridge}:${vlan}`;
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
  const { bridge, vlan } = parsePort(port);
  const found = bridges.find(({ name }) => name === bridge);
  const there =
    bridges.length === 0 ? 'it has none' : `there are ${bridges.map(({ name }) => name).join(', ')}`;
  if (found === undefined) return `has no bridge ${bridge} (${there})`;
  return vlan !== null && found.kind === 'plain'
    ? `cannot tag VLAN ${vlan}: ${bridge} is not VLAN-aware`
    : null;
}

export interface JoinedTap {
  readonly tap: string;
  /** With its VLAN, if it has one. */
  readonly bridge: string;
  readonly mtu: number;
  /** Whether the bridge learns from the guest where the VM is; no: every host's guest is to hear what is sent to it. */
  readonly learning: boolean;
}
