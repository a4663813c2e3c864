/** Finds the IPv4 address of a domain's first NIC, and checks one that the operator has given. Nothing here changes anything. */
import { holderOf } from '../../adapters/host/address-probe.js';
import { onNetwork } from '../../adapters/host/bridge.js';
import { askGuest, findGuestTap, type GuestTap, type Search } from '../../adapters/host/guest-tap.js';
import { attributeOf, type DomainXml, portOf } from '../../adapters/libvirt/domain-xml.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError } from '../../lib/errors.js';
import { readTrimmed } from '../../lib/optional-file.js';
import { says } from '../../lib/processes.js';
import { type HostAddress, isInNetwork, numberOf } from '../../lib/typed-values.js';
import type { Findings } from '../create/findings.js';
import type { Output } from '../output.js';

interface Nic {
  readonly mac: string;
  /** null: it is on no bridge. */
  readonly port: string | null;
  /** null: the domain is off, or has no tap that this process sees. */
  readonly tap: GuestTap | null;
}

export interface AddressSearch {
  readonly domain: Pick<Domain, 'run'>;
  /** The domain as Falcon will run it. */
  readonly xml: DomainXml;
  readonly live: DomainXml;
  /** From `--address`. */
  readonly given: HostAddress | null;
}

/** For a plan that an obstacle keeps from running. */
export const unknownAddress: HostAddress = { address: '0.0.0.0', prefix: 24 };

/** Neither unspecified, loopback, link-local nor multicast. */
const isUsable = (address: string): boolean => !/^(0|127|169\.254|22[4-9]|2[3-5]\d)\./.test(address);

/** Errors: TAP_OPEN. */
export async function guestAddress(
  { domain, xml, live, given }: AddressSearch,
  findings: Findings,
  output: Output,
): Promise<HostAddress> {
  const nic = firstNicOf(xml, live);
  if (given !== null) {
    if (nic !== null) await checkAddress(nic, given.address, findings);
    return given;
  }
  const found = nic && ((await fromLibvirt(domain, nic)) ?? (await fromNetwork(nic, findings, output)));
  if (found !== null) return found;
  findings.obstacles.push({
    what: "the guest's IPv4 address is unknown",
    remedy: 'pass --address ADDRESS/BITS',
  });
  return unknownAddress;
}

function firstNicOf(xml: DomainXml, live: DomainXml): Nic | null {
  const [first] = xml.devices('interface');
  const mac = first === undefined ? null : attributeOf(first, 'mac', 'address');
  const nic = live.nic(mac);
  if (mac === null || nic === undefined) return null;
  const device = attributeOf(nic, 'target', 'dev');
  return { mac, port: portOf(nic), tap: device === null ? null : findGuestTap(device, mac) };
}

/** A guest may filter ARP, so its silence alone is no obstacle. */
async function checkAddress(
  { mac, port, tap }: Nic,
  address: string,
  { obstacles, differences }: Findings,
): Promise<void> {
  if (tap === null) return;
  if ((await askGuest(tap, { candidates: [address], learns: null, limitMs: bounds.guestAnswerMs })) !== null)
    return;
  const holder = port === null ? null : await holderOn(port, address);
  if (holder === mac) return;
  const own = await askGuest(tap, searchFor(mac, port, bounds.guestAnswerMs));
  const hint = own === null ? '' : `; the guest has ${own}`;
  if (holder === null) differences.warning(`the guest does not answer for --address ${address}${hint}`);
  else
    obstacles.push({
      what: `${address} belongs to ${holder} on ${port}${hint}`,
      remedy: 'correct --address',
    });
}

/** null: nobody answers, or the bridge cannot be probed, which the check of the hosts reports. */
async function holderOn(port: string, address: string): Promise<string | null> {
  // A host does not answer its own probe.
  if (hostNetworks(port).some((own) => own.address === address)) return 'this host';
  try {
    return await onNetwork(port, (device) => holderOf(device, address));
  } catch (error) {
    if (asFalconError(error).code !== 'TAP_OPEN') throw error;
    return null;
  }
}

/** From the guest's agent or libvirt's DHCP server, which also know the prefix length. */
async function fromLibvirt(domain: Pick<Domain, 'run'>, { mac }: Nic): Promise<HostAddress | null> {
  for (const source of ['agent', 'lease']) {
    const table = await domain.run('domifaddr', '--full', '--source', source).catch(() => '');
    for (const [, hardware, address = '', bits] of table.matchAll(/(\S+) +ipv4 +([\d.]+)\/(\d+)/g)) {
      if (hardware !== mac || !isUsable(address)) continue;
      const prefix = Number(bits);
      return prefix >= 1 && prefix <= 30 ? { address, prefix } : withUsualPrefix(address);
    }
  }
  return null;
}

async function fromNetwork(
  { mac, port, tap }: Nic,
  { differences }: Findings,
  { say }: Output,
): Promise<HostAddress | null> {
  if (tap !== null) say(`looking for the guest's address on ${tap.name}`);
  const confirmed = tap && (await askGuest(tap, searchFor(mac, port, bounds.guestSearchMs)));
  const address = confirmed ?? neighboursAt(mac)[0];
  if (address === undefined) return null;
  if (tap !== null && confirmed === null)
    differences.warning(
      `the guest does not answer for ${address}, which the host's neighbour table has for it`,
    );
  const network = hostNetworks(port).find((own) => isInNetwork(address, own));
  if (network !== undefined) return { address, prefix: network.prefix };
  const assumed = withUsualPrefix(address);
  differences.assumed(`the prefix length of ${address} is ${assumed.prefix}; --address sets another`);
  return assumed;
}

/** A guest that sends nothing is still found if it shares a network with the host. */
function searchFor(mac: string, port: string | null, limitMs: number): Search {
  const nearby = hostNetworks(port).flatMap(addressesAround).slice(0, bounds.guestCandidatesMax);
  return { candidates: [...neighboursAt(mac), ...nearby], learns: isUsable, limitMs };
}

/** Of a large network, only the part that has the host. */
function addressesAround({ address, prefix }: HostAddress): string[] {
  const size = Math.min(2 ** (32 - prefix), bounds.guestCandidatesMax);
  const first = numberOf(address) - (numberOf(address) % size);
  const textOf = (number: number): string =>
    [24, 16, 8, 0].map((shift) => (number >>> shift) & 255).join('.');
  return Array.from({ length: size }, (_, index) => textOf(first + index));
}

/** 24 bits, unless that would make it the address of the network or its broadcast. */
function withUsualPrefix(address: string): HostAddress {
  let prefix = 24;
  while (prefix > 1 && (numberOf(address) + 1) % 2 ** (32 - prefix) < 2) prefix--;
  return { address, prefix };
}

/** libvirt's own reader skips entries that are being confirmed, and some of its releases cannot read a newer kernel's table. */
function neighboursAt(mac: string): string[] {
  const rows = (readTrimmed('/proc/net/arp') ?? '').split('\n').map((line) => line.split(/\s+/));
  return rows.flatMap(([address = '', , flags, hardware]) =>
    flags !== '0x0' && hardware === mac && isUsable(address) ? [address] : [],
  );
}

/** The host's own addresses, first those on the bridge of `port`. */
function hostNetworks(port: string | null): HostAddress[] {
  const links = JSON.parse(says('ip', '-json', '-4', 'address', 'show') ?? '[]') as readonly {
    readonly ifname: string;
    readonly addr_info: readonly { readonly local: string; readonly prefixlen: number }[];
  }[];
  const isBridge = ({ ifname }: { readonly ifname: string }): number =>
    Number(ifname === port?.split(':')[0]);
  return links
    .toSorted((a, b) => isBridge(b) - isBridge(a))
    .flatMap((link) => link.addr_info.map(({ local, prefixlen }) => ({ address: local, prefix: prefixlen })))
    .filter(({ address, prefix }) => isUsable(address) && prefix >= 1 && prefix <= 30);
}
