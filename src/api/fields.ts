/**
 * The kinds of value that the configuration and requests are made of.
 *
 * A configuration field that older releases do not know is `.optional()` and has no default: it then stays out of a
 * file that is written back, which those releases would refuse.
 */
import { isIP, isIPv6, SocketAddress } from 'node:net';

import * as z from 'zod';

import { bounds } from '../lib/bounds.js';
import { parsePort } from '../lib/bridge-port.js';
import { parseDestination } from '../lib/ssh-destination.js';

interface Range {
  readonly min: number;
  readonly max: number;
}

export function integer({ min, max, unit }: Range & { readonly unit?: string }): z.ZodInt {
  const range = `must be ${min} to ${max}${unit === undefined ? '' : ` ${unit}`}`;
  return z.int('must be a whole number').min(min, range).max(max, range);
}

export function milliseconds(min: number, max: number): z.ZodInt {
  return integer({ min, max, unit: 'ms' });
}

/** `what` completes "must be ...". */
export function text(pattern: RegExp, what: string, maxChars: number): z.ZodString {
  return z
    .string(`must be ${what}`)
    .max(maxChars, `must be at most ${maxChars} characters`)
    .regex(pattern, `must be ${what}`);
}

export function list<Item extends z.ZodType>(item: Item, { min, max }: Range): z.ZodArray<Item> {
  const range = `must have ${min} to ${max} items`;
  return z.array(item, 'must be a list').min(min, range).max(max, range);
}

export const ipv4Address = text(/^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/, 'an IPv4 address', 15);

/** Link-local IPv6 addresses would need an interface. As the kernel prints them, so that equal addresses are equal texts. */
export const ipAddress = z
  .string('must be an IPv4 or IPv6 address')
  .refine(
    (value) => isIP(value) !== 0 && !/%|^fe[89ab].:|^::ffff:/i.test(value),
    'must be an IPv4 or IPv6 address, and not link-local',
  )
  .overwrite((value) =>
    isIPv6(value) ? new SocketAddress({ address: value, family: 'ipv6' }).address : value,
  );

export const tcpPort = integer({ min: 1, max: 65535 });

export const file = text(/^\/[^\0\n]*$/, 'an absolute path', 4096);

export const lowerCaseName = text(
  /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/,
  'a name of lower-case letters, digits and inner hyphens',
  bounds.nodeNameMaxChars,
);

export const interfaceName = text(
  /^[A-Za-z0-9][A-Za-z0-9_.-]*$/,
  'the name of a network interface',
  bounds.interfaceNameMaxChars,
);

export const bridgePort = z
  .string('must be the name of a network interface')
  .refine(
    (port) => interfaceName.safeParse(parsePort(port).bridge).success,
    'must be the name of a network interface, with an optional VLAN from 1 to 4094 as in br0:20, and trunks as in br0:trunk=10+30-39',
  );

export const clusterName = text(
  /^[a-z0-9]([a-z0-9-]*[a-z0-9])?-[0-9a-f]{8}$/,
  'a name, a hyphen and 8 hex digits, like demo-0a1b2c3d',
  bounds.clusterNameMaxChars,
);

export const sshDestination = text(/./, 'a host for ssh, like root@h1', 255).refine(
  (given) => parseDestination(given) !== null,
  'must be a host for ssh, like root@h1',
);
