/** The nominal speed of the NIC below an address, through bridges, VLANs and bonds. */
import { existsSync, readdirSync, realpathSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { basename, join } from 'node:path';

import { parsePort } from '../../lib/bridge-port.js';
import { readTrimmed } from '../../lib/optional-file.js';

export interface HostLink {
  readonly nic: string;
  readonly bitsPerSecond: number;
  /** One of the VM's bridges uses the same NIC. */
  readonly carriesLan: boolean;
}

/** null: no NIC below the address reports a speed. */
export function linkAt(address: string, bridges: readonly string[]): HostLink | null {
  const [label] =
    Object.entries(networkInterfaces()).find(([, all]) => all?.some((one) => one.address === address)) ?? [];
  return label === undefined ? null : linkOf(label.split(':')[0]!, bridges, '/sys/class/net');
}

/** Of several NICs the fastest counts, since a connection uses only one member of a bond. */
export function linkOf(device: string, bridges: readonly string[], devices: string): HostLink | null {
  const all = nicsBelow(join(devices, device));
  // A container's veth on the same bridge claims 10 Gb/s.
  const physical = all.filter((path) => existsSync(join(path, 'device')));
  const [fastest] = (physical.length > 0 ? physical : all).sort((a, b) => speedOf(b) - speedOf(a));
  if (fastest === undefined || speedOf(fastest) <= 0) return null;
  const lan = bridges.flatMap((port) => nicsBelow(join(devices, parsePort(port).bridge)));
  return { nic: basename(fastest), bitsPerSecond: speedOf(fastest), carriesLan: lan.includes(fastest) };
}

function nicsBelow(path: string): string[] {
  if (!existsSync(path) || existsSync(join(path, 'tun_flags'))) return [];
  const lower = readdirSync(path).filter((name) => name.startsWith('lower_'));
  return lower.length === 0 ? [realpathSync(path)] : lower.flatMap((name) => nicsBelow(join(path, name)));
}

/** Not positive if it is down, or has none. */
function speedOf(nic: string): number {
  return 1e6 * Number(readTrimmed(join(nic, 'speed')) ?? 0);
}
