/** Checks what the operator asks of cloud-init. A mistake here would show only as a VM that nobody can log in to. */
import { isIP, isIPv4 } from 'node:net';
import { basename, resolve } from 'node:path';

import { readSshKeys } from '../../import/cloud-init-input.js';
import type { CloudInit } from '../../import/cloud-init-seed.js';
import { readUserData, type UserData } from '../../import/user-data.js';
import { FalconError } from '../../lib/errors.js';
import { type HostAddress, isInNetwork } from '../../lib/typed-values.js';

export interface CloudInitWishes {
  /** Of the cluster. Its name is the default host name. */
  readonly directory: string;
  readonly hostname: string | null;
  /** Public keys, or paths of files of them. */
  readonly sshKeys: readonly string[];
  /** A path. */
  readonly userData: string | null;
  readonly address: HostAddress;
  readonly dhcp: boolean;
  readonly gateway: string | null;
  readonly dns: readonly string[];
}

/** Its user data is still to be checked. */
export type CloudInitRequest = Omit<CloudInit, 'userData'> & { readonly userData: UserData | null };

const hostnamePattern = /^(?=.{1,253}$)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.(?!$)|$))+$/i;

/** Errors: USAGE. */
export function cloudInitOf(wishes: CloudInitWishes): CloudInitRequest {
  const { hostname, sshKeys, userData } = wishes;
  if (sshKeys.length === 0 && userData === null)
    throw new FalconError('USAGE', 'a cloud image has no password: pass --ssh-key or --user-data');
  if (hostname !== null && !hostnamePattern.test(hostname))
    throw new FalconError('USAGE', `--hostname must be a DNS name, not ${JSON.stringify(hostname)}`);
  return {
    hostname: hostname ?? hostnameOf(wishes.directory),
    sshKeys: [...new Set(sshKeys.flatMap(readSshKeys))],
    userData: userData === null ? null : readUserData(userData),
    network: networkOf(wishes),
  };
}

/** For a VM in `directory`. */
export function hostnameOf(directory: string): string {
  const derived = basename(resolve(directory)).replaceAll(/[^a-z0-9]+/gi, '-');
  return hostnamePattern.test(derived) ? derived.toLowerCase() : 'vm';
}

export function reservationText({
  address,
  mac,
}: {
  readonly address: string;
  readonly mac: string;
}): string {
  return `before falcon up, reserve ${address} for ${mac} on the DHCP server`;
}

export function isGatewayOf(gateway: string, address: HostAddress): boolean {
  return isIPv4(gateway) && isInNetwork(gateway, address) && gateway !== address.address;
}

/** Errors: USAGE. */
export function networkOf({
  address,
  dhcp,
  gateway,
  dns,
}: Pick<CloudInitWishes, 'address' | 'dhcp' | 'gateway' | 'dns'>): CloudInit['network'] {
  if (dhcp && (gateway !== null || dns.length > 0))
    throw new FalconError('USAGE', 'with --dhcp, the DHCP server sets the gateway and the name servers');
  if (dhcp) return { kind: 'dhcp' };
  if (gateway !== null && !isGatewayOf(gateway, address))
    throw new FalconError(
      'USAGE',
      `--gateway must be another address in the network of ${address.address}/${address.prefix}, not ${JSON.stringify(gateway)}`,
    );
  const wrong = dns.find((server) => isIP(server) === 0);
  if (wrong !== undefined)
    throw new FalconError('USAGE', `--dns must be IP addresses, not ${JSON.stringify(wrong)}`);
  return { kind: 'static', gateway, dns };
}
