/**
 * The STP state of Linux bridge ports, read from sysfs, which takes no lock and needs no privilege.
 *
 * With STP, a port passes no frame for twice the bridge's forward delay after it gets its carrier. The kernel
 * has no edge ports, and refuses to set a port's state, so all that Falcon can do is wait.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { namesIn, readTrimmed } from '../../lib/optional-file.js';
import { waitUntil } from '../../lib/time.js';

/** Indexed by the kernel's number. */
const states = ['disabled', 'listening', 'learning', 'forwarding', 'blocking'] as const;
type PortState = (typeof states)[number];

/** The names of ports that lead to a container, a probe or Proxmox VE's firewall. */
export const innerPorts = /^(veth|fwpr|fwln|probe)/;

export class SpanningTree {
  private readonly devices: string;

  constructor(devices = '/sys/class/net') {
    this.devices = devices;
  }

  /** Returns for how many seconds the bridge blocks a new port; 0: it has no STP. */
  delaySeconds(bridge: string): number {
    const settings = join(this.devices, bridge, 'bridge');
    return hasStp(settings) ? (2 * Number(readTrimmed(join(settings, 'forward_delay')))) / 100 : 0;
  }

  /** Whether the device is a port of a bridge with STP. */
  governs(port: string): boolean {
    return hasStp(join(this.devices, port, 'brport/bridge/bridge'));
  }

  /** Names a port that STP keeps from passing the frames of these taps, and its state; null: there is none. */
  blockedPort(taps: readonly string[]): string | null {
    for (const tap of taps.filter((one) => this.governs(one))) {
      const blocked = this.stateOf(tap) === 'forwarding' ? this.blockedUplink(tap) : tap;
      if (blocked !== undefined) return `${blocked} is ${this.stateOf(blocked)}`;
    }
    return null;
  }

  /** Resolves to whether the taps forward in time. `waiting` gets each `blockedPort`, and throws to abort. */
  awaitForwarding(taps: readonly string[], waiting: (port: string) => void): Promise<boolean> {
    const forwards = (): boolean => {
      const port = this.blockedPort(taps);
      if (port !== null) waiting(port);
      return port === null;
    };
    return waitUntil(forwards, { timeoutMs: bounds.forwardingWaitMs, everyMs: bounds.pollMs });
  }

  /** Returns libvirt's tap for the NIC with this address, which differs from it only in the first byte. */
  tapOfNic(mac: string): string | undefined {
    const isIts = (device: string): boolean =>
      this.isTap(device) &&
      readTrimmed(join(this.devices, device, 'address'))?.slice(2) === mac.toLowerCase().slice(2);
    return namesIn(this.devices).find(isIts);
  }

  /** One forwarding uplink is enough, since STP blocks redundant ones. The LAN probe judges those without a link. */
  private blockedUplink(tap: string): string | undefined {
    const uplinks = namesIn(join(this.devices, tap, 'brport/bridge/brif')).filter(
      (port) => !innerPorts.test(port) && !this.isTap(port),
    );
    if (uplinks.some((port) => this.stateOf(port) === 'forwarding')) return undefined;
    return uplinks.find((port) => this.stateOf(port) !== 'disabled');
  }

  private isTap(device: string): boolean {
    return existsSync(join(this.devices, device, 'tun_flags'));
  }

  private stateOf(port: string): PortState {
    return states[Number(readTrimmed(join(this.devices, port, 'brport/state')))] ?? 'disabled';
  }
}

function hasStp(settings: string): boolean {
  return (readTrimmed(join(settings, 'stp_state')) ?? '0') !== '0';
}
