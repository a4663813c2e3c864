/** What `falcon protect` needs of the hosts and the network, with or without a reboot. Nothing here changes anything. */
import { vlansOf } from '../../adapters/host/bridge.js';
import {
  attributeOf,
  childrenOf,
  type DomainXml,
  type Element,
  portOf,
} from '../../adapters/libvirt/domain-xml.js';
import { isHere } from '../../hosts/launch.js';
import { ownAddressAt } from '../../hosts/ssh.js';
import type { Differences } from '../../import/differences.js';
import { noteFilters } from '../../import/libvirt-losses.js';
import { parsePort, portText } from '../../lib/bridge-port.js';
import { asFalconError } from '../../lib/errors.js';
import type { Obstacle } from '../../lib/finding.js';
import { holderOn, type ClusterSpec } from '../create/create.js';
import { findMachines } from '../create/machines.js';
import type { Output } from '../output.js';
import { nameOf } from './fit-domain.js';

export interface Hosts {
  /** With this host first, and with the bridges. */
  readonly spec: ClusterSpec;
  /** Those that run a guest, as ssh destinations. */
  readonly guests: readonly string[];
  readonly kvm: boolean;
}

const anotherBridge = 'name a bridge that joins the hosts with --bridge, or pass --unchecked';

export async function inspectHosts(
  xml: DomainXml,
  given: ClusterSpec,
  obstacles: Obstacle[],
  output: Output,
): Promise<Hosts> {
  if (given.machines.length === 0) return { spec: given, guests: [], kvm: true };
  const spec = { ...given, bridges: given.bridges.length > 0 ? given.bridges : bridgesOf(xml, obstacles) };
  try {
    const { machines, kvm, isolated } = await findMachines(spec, output);
    if (!spec.unchecked) obstacles.push(...isolated.map((what) => ({ what, remedy: anotherBridge })));
    const guests = machines.filter(({ vm }) => vm);
    // An address may be mistyped, which the rehearsal reports.
    const named = guests.findIndex(({ ssh }) => ownAddressAt(ssh) !== null);
    const own = named < 0 ? guests.findIndex(isHere) : named;
    if (own < 0)
      obstacles.push({ what: "the domain's host is not among the hosts", remedy: 'add it with --host' });
    const ordered = spec.machines.toSorted(
      (a, b) => Number(b === spec.machines[own]) - Number(a === spec.machines[own]),
    );
    return { spec: { ...spec, machines: ordered }, guests: guests.map(({ ssh }) => ssh), kvm };
  } catch (error) {
    obstacles.push({ what: asFalconError(error).detail, remedy: 'correct --host, --witness or --bridge' });
    return { spec, guests: [], kvm: true };
  }
}

function bridgesOf(xml: DomainXml, obstacles: Obstacle[]): string[] {
  return xml.devices('interface').flatMap((nic) => {
    const port = portOf(nic);
    if (nic.getAttribute('type') === 'bridge' && port !== null) return [withTapsVlan(port, nic)];
    obstacles.push({
      what: `${nameOf(nic)} is not on a bridge of the host, so other hosts may not reach its network`,
      remedy: 'name a bridge that every host has on that network with --bridge',
    });
    return [];
  });
}

/** Before libvirt 11, a hook had to put the tap into its VLAN. */
export function withTapsVlan(port: string, nic: Element): string {
  const tap = attributeOf(nic, 'target', 'dev');
  const vlan = (tap === null ? [] : vlansOf(tap)).find((one) => one !== 1);
  return vlan === undefined || parsePort(port).vlan !== null ? port : portText({ ...parsePort(port), vlan });
}

/** Of what libvirt does for a NIC on the host, Falcon's taps have only one untagged VLAN. */
export function inspectNics(xml: DomainXml, obstacles: Obstacle[]): void {
  const isRefused = (element: Element): boolean => {
    const { tagName } = element;
    if (tagName === 'vlan') return element.getAttribute('trunk') === 'yes' || childrenOf(element).length > 1;
    return tagName === 'virtualport' && element.getAttribute('type') !== 'openvswitch';
  };
  for (const nic of xml.devices('interface'))
    for (const { tagName } of childrenOf(nic).filter(isRefused))
      obstacles.push({
        what: `${nameOf(nic)} has a <${tagName}> that Falcon would not apply`,
        remedy: 'remove that with virsh update-device',
      });
}

/** `definitions`: the running one and that of the next boot. A filter in either would be lost. */
export function inspectFilters(definitions: readonly DomainXml[], differences: Differences): void {
  const nics = definitions.flatMap((xml) => xml.devices('interface'));
  for (const [name, versions] of Map.groupBy(nics, nameOf)) {
    const values = (child: string, attribute: string): string[] =>
      versions.flatMap((nic) => childrenOf(nic, child).map((one) => one.getAttribute(attribute) ?? ''));
    const filters = [...new Set(values('filterref', 'filter'))];
    noteFilters(name, { filters, isIsolated: values('port', 'isolated').includes('yes') }, differences);
  }
}

/** The running guest shows whether the first bridge is one network: if it answers ARP on one host, it must on all. */
export async function inspectLan(
  { spec, guests }: Hosts,
  address: string,
  obstacles: Obstacle[],
): Promise<void> {
  const [bridge] = spec.bridges;
  if (bridge === undefined || spec.unchecked) return;
  const holders = await Promise.all(guests.map((ssh) => holderOn(ssh, bridge, address)));
  const apart = guests.filter((_, index) => holders[index] === null);
  if (apart.length > 0 && holders.some((mac) => typeof mac === 'string'))
    obstacles.push({
      what: `the guest does not answer on ${bridge} of ${apart.join(', ')}, so clients would lose it in a failover`,
      remedy: anotherBridge,
    });
}
