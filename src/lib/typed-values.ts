/** Sizes, MAC addresses and networks, as people type them and as other tools print them. */
import { isIPv4 } from 'node:net';

import { mebibyte } from './disks.js';
import { FalconError } from './errors.js';

const defaultPrefix = 24;

/**
 * In MiB, rounded up. Takes 512M, 2g, 1.5 GiB and 20GB. Every unit is a power of 1024, as in qemu-img.
 * `option` names the value in the error. Errors: USAGE.
 */
export function parseSize(text: string, option: string): number {
  return Math.ceil(parseBytes(text, option) / mebibyte);
}

/** Errors: USAGE. */
export function parseBytes(text: string, option: string): number {
  const [, count, unit] =
    /^(\d{1,15}(?:\.\d{1,15})?|\.\d{1,15})\s*([kmgt])(?:i?b|i)?$/i.exec(text.trim()) ?? [];
  if (count === undefined || unit === undefined) {
    const hint = /^\d+,\d/.test(text.trim()) ? '; write a decimal point, and no thousands separator' : '';
    throw usage(`${option} must be a size with a unit, like 512M, 1.5G or 20GiB`, text, hint);
  }
  return Number(count) * 1024 ** ('kmgt'.indexOf(unit.toLowerCase()) + 1);
}

/** As `parseSize`; a number without a unit is in MiB. Errors: USAGE. */
export function parseMemory(text: string): number {
  return /^\d+$/.test(text.trim()) ? Number(text) : parseSize(text, '--memory');
}

/** Errors: USAGE. */
export function parseCount(text: string, option: string): number {
  if (!/^\d{1,9}$/.test(text.trim())) throw usage(`${option} must be a whole number`, text);
  return Number(text);
}

/** Lower case with colons; null: it is not a MAC address. Takes colons, hyphens, Cisco's dots, or bare digits. */
export function normalizeMac(text: string): string | null {
  const mac = text.trim().toLowerCase();
  if (/^[0-9a-f]{1,2}([:-])[0-9a-f]{1,2}(\1[0-9a-f]{1,2}){4}$/.test(mac))
    return mac
      .split(/[:-]/)
      .map((octet) => octet.padStart(2, '0'))
      .join(':');
  if (!/^([0-9a-f]{12}|[0-9a-f]{4}([.-][0-9a-f]{4}){2})$/.test(mac)) return null;
  return mac.replaceAll(/[.-]/g, '').replaceAll(/..(?!$)/g, '$&:');
}

/** Errors: USAGE. */
export function parseMac(text: string, option: string): string {
  const mac = normalizeMac(text);
  if (mac === null) throw usage(`${option} must be a MAC address like 52:54:00:12:34:56`, text);
  if (parseInt(mac.slice(0, 2), 16) % 2 === 1 || mac === '00:00:00:00:00:00')
    throw usage(`${option} must be a unicast address, with an even first byte`, text);
  return mac;
}

export interface HostAddress {
  readonly address: string;
  readonly prefix: number;
}

/** `ADDRESS/BITS`, `ADDRESS/NETMASK` or `ADDRESS NETMASK`. An address alone is in a /24. Errors: USAGE. */
export function parseAddress(text: string, option = '--address'): HostAddress {
  const [address = '', mask, ...rest] = text.trim().split(/\s*\/\s*|\s+(?:netmask\s+)?/);
  if (!isIPv4(address) || rest.length > 0)
    throw usage(`${option} must be an IPv4 address with its prefix or netmask, like 192.0.2.10/24`, text);
  const prefix = mask === undefined ? defaultPrefix : prefixOf(mask);
  if (prefix === null || prefix < 1 || prefix > 30)
    throw usage(`${option} needs a prefix of 1 to 30 bits, or a netmask like 255.255.255.0`, text);
  const hosts = 2 ** (32 - prefix);
  const number = numberOf(address) % hosts;
  if (number === 0 || number === hosts - 1) {
    const role = number === 0 ? 'network' : 'broadcast';
    throw usage(
      `${option} must be the address of a host`,
      text,
      `; that is the ${role} address of a /${prefix}`,
    );
  }
  if (/^(0|127|22[4-9]|2[3-5]\d)\./.test(address))
    throw usage(`${option} must be a unicast address that other hosts can reach`, text);
  return { address, prefix };
}

/** Whether `address` has no prefix or netmask, so that `parseAddress` assumes one. */
export function lacksPrefix(address: string): boolean {
  return isIPv4(address.trim());
}

export function isInNetwork(other: string, { address, prefix }: HostAddress): boolean {
  const hosts = 2 ** (32 - prefix);
  return Math.floor(numberOf(other) / hosts) === Math.floor(numberOf(address) / hosts);
}

function prefixOf(mask: string): number | null {
  if (/^\d{1,2}$/.test(mask)) return Number(mask);
  const value = isIPv4(mask) ? numberOf(mask) : /^0x[0-9a-f]{8}$/i.test(mask) ? Number(mask) : null;
  const bits = value?.toString(2).padStart(32, '0') ?? '';
  return /^1+0*$/.test(bits) ? bits.lastIndexOf('1') + 1 : null;
}

export function numberOf(address: string): number {
  return address.split('.').reduce((sum, octet) => sum * 256 + Number(octet), 0);
}

function usage(rule: string, text: string, hint = ''): FalconError {
  return new FalconError('USAGE', `${rule}, not ${JSON.stringify(text.slice(0, 60))}${hint}`);
}

/** Of `--path`. Errors: USAGE. */
export function parseNodePath(text: string): [node: string, path: string] {
  const [, node, path] = /^([^=]+)=(\/.*)$/s.exec(text) ?? [];
  if (node === undefined || path === undefined)
    throw new FalconError('USAGE', `--path must be like h1=/dev/vg/data, not ${JSON.stringify(text)}`);
  return [node, path];
}
