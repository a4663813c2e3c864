/** Recognises an ssh destination that is the machine on which this process runs. Root needs no key to get there. */
import { spawnSync } from 'node:child_process';
import { isIP } from 'node:net';
import { hostname, networkInterfaces } from 'node:os';

import { bounds } from '../lib/bounds.js';
import { isLoopback } from '../lib/loopback.js';
import { parseDestination } from '../lib/ssh-destination.js';

export const defaultSshPort = 22;

/** What the test needs to know of the system. */
export interface Surroundings {
  readonly hostname: string;
  readonly addresses: readonly string[];
  resolve(name: string): readonly string[];
  sshdPorts(): readonly number[];
}

/**
 * The address at which ssh would reach this machine; null: it would reach another one. `configuration`: the output of
 * `ssh -G`. A proxy, or a port on which this machine's sshd does not listen, may lead anywhere.
 */
export function ownAddressOf(
  destination: string,
  configuration: string,
  system: Surroundings = thisSystem(),
): string | null {
  const setting = (name: string): string | undefined =>
    new RegExp(`^${name} (.+)$`, 'im').exec(configuration)?.[1];
  const parsed = parseDestination(destination);
  if (parsed === null || setting('(?:proxyjump|proxycommand)') !== undefined) return null;
  const name = setting('hostname') ?? parsed.login.replace(/^.*@/, '');
  const found = isIP(name) === 0 ? system.resolve(name) : [name];
  const isOwnName = name.toLowerCase() === system.hostname.toLowerCase();
  const isOwn = (address: string): boolean => isLoopback(address) || system.addresses.includes(address);
  const [address = isOwnName ? '127.0.0.1' : null] = found;
  if (address === null || !isOwn(address)) return null;
  const port = Number(setting('port') ?? parsed.port ?? defaultSshPort);
  return port === defaultSshPort || system.sshdPorts().includes(port) ? address : null;
}

/** `configuration`: the output of `sshd -T`, whose keywords have capitals from OpenSSH 10.5 on. */
export function sshdPortsIn(configuration: string): number[] {
  return (configuration.match(/(?<=^port )\d+$/gim) ?? []).map(Number);
}

/** The standard output of a program that may wait for a name server. Empty if it fails. */
export function printedBy(program: string, args: readonly string[]): string {
  const { status, stdout } = spawnSync(program, args, { encoding: 'utf8', timeout: bounds.sshConfigMs });
  return status === 0 ? stdout : '';
}

function thisSystem(): Surroundings {
  return {
    hostname: hostname(),
    addresses: Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address)),
    // A link-local address is of no use without its interface.
    resolve: (name) => printedBy('getent', ['ahosts', '--', name]).match(/^(?!fe80:)[\da-f.:]+/gm) ?? [],
    sshdPorts: () => sshdPortsIn(printedBy('sshd', ['-T'])),
  };
}
