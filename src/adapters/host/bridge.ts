/** The VM's taps on a host with a network of its own: made when its replica starts, and joined to bridges that are there. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';

import { errnoOf, FalconError } from '../../lib/errors.js';

export interface JoinedTap {
  readonly tap: string;
  readonly bridge: string;
  readonly mtu: number;
  /** Whether the bridge learns from the guest where the VM is; no: every host's guest is to hear what is sent to it. */
  readonly learning: boolean;
}

/** Makes what is missing. Errors: TAP_OPEN. */
export function joinBridges(taps: readonly JoinedTap[]): void {
  for (const { tap, bridge, mtu, learning } of taps) {
    if (!isThere(bridge, 'bridge'))
      throw new FalconError(
        'TAP_OPEN',
        `this host has no bridge ${bridge}; ip -brief link show type bridge lists what there is`,
      );
    if (!isThere(tap, 'tun')) {
      ip('tuntap', 'add', 'dev', tap, 'mode', 'tap', 'user', '0');
      ip('link', 'set', tap, 'address', highAddress());
    }
    ip('link', 'set', tap, 'mtu', String(mtu), 'master', bridge);
    ip('link', 'set', tap, 'type', 'bridge_slave', 'learning', learning ? 'on' : 'off', 'flood', 'on');
    ip('link', 'set', tap, 'up');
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
  for (const tap of taps) if (isThere(tap, 'tun')) ip('link', 'delete', tap);
}

export function bridgesHere(): string[] {
  return ip('-brief', 'link', 'show', 'type', 'bridge')
    .split('\n')
    .flatMap((line) => /^[^\s@]+/.exec(line)?.[0] ?? []);
}

function isThere(name: string, type: 'bridge' | 'tun'): boolean {
  try {
    return ip('-brief', 'link', 'show', 'dev', name, 'type', type).trim() !== '';
  } catch {
    return false;
  }
}

function ip(...args: string[]): string {
  try {
    return execFileSync('ip', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
  } catch (error) {
    const said = (error as { stderr?: string }).stderr?.trim();
    const why = said || (errnoOf(error) ?? 'it failed');
    throw new FalconError('TAP_OPEN', `ip ${args.join(' ')}: ${why}`, { cause: error });
  }
}
