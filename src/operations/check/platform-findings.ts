/** What a host's distribution may put in a replica's way, and the age of its Node.js. */
import { BlockList, isIP } from 'node:net';

import type { HostFacts } from '../../adapters/host-facts.js';
import { type Confinement, daemonLauncher, type FirewallZone } from '../../adapters/host/confinement.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { isTpm } from '../../lib/disks.js';
import type { Checks, Judged } from '../../lib/finding.js';
import { majorOf } from '../../lib/node-version.js';
import { addressesOf } from '../../paths/pairs.js';

const firstPort = 7400;
/** Loopback, and the NAT bridges of libvirt and of containers. */
const hostOnlyDevices = /^(lo$|virbr|docker|podman)/;

/** Even releases have three years of support, and odd ones eight months. From 27 on there is one each year, like the even ones before. */
export function nodeEndOfLife(major: number): Date {
  if (major >= 27) return new Date(Date.UTC(2003 + major, 3, 30));
  const year = 2013 + Math.ceil(major / 2);
  return new Date(major % 2 === 0 ? Date.UTC(year + 3, 3, 30) : Date.UTC(year, 5, 1));
}

export function nodeJs({ node, nodeNeeded, timeMs }: HostFacts): Judged {
  const major = majorOf(node);
  if (!(major >= nodeNeeded)) return ['bad', node, `install Node.js ${nodeNeeded} or newer`];
  const end = nodeEndOfLife(major);
  if (timeMs <= end.getTime()) return ['good', node];
  return [
    'warning',
    `${node}, which has had no security updates since ${end.toISOString().slice(0, 10)}`,
    'install a newer package of Falcon, or a Node.js that is supported',
  ];
}

/** Only what is active on the host is listed. */
export function confinementChecks(
  facts: HostFacts,
  config: ClusterConfig | null,
  node: NodeConfig | null,
): Checks {
  const { confinement, systemSwtpm } = facts;
  const { apparmorProfiles, firewalldZones } = confinement;
  const needsTpm = config === null || (config.vm.kind === 'qemu' && config.vm.disks.some(isTpm));
  const profiles = apparmorProfiles.filter((name) => name.includes('falcon') || (systemSwtpm && needsTpm));
  return {
    ...(confinement.selinux !== undefined && { selinux: selinux(confinement) }),
    ...(profiles.length > 0 && { apparmor: apparmor(profiles) }),
    ...(firewalldZones !== undefined && { firewalld: firewalld(firewalldZones, facts, node) }),
  };
}

function selinux({ selinuxEnforces, selinux: labels }: Confinement): Judged {
  const { daemon = null, launcher = null } = labels ?? {};
  const mode = selinuxEnforces ? 'enforcing' : 'permissive';
  const found = daemon === null ? mode : `${mode}, and falcond runs in ${daemon}`;
  if (!selinuxEnforces || daemon?.startsWith('unconfined_') === true) return ['good', found];
  if (launcher !== null && launcher !== 'bin_t')
    return [
      'warning',
      `${found}; ${daemonLauncher} is labelled ${launcher}`,
      `restorecon ${daemonLauncher}: only bin_t leaves the daemon unconfined`,
    ];
  if (daemon !== null)
    return [
      'warning',
      found,
      'restart it from the newest package with falcon restart: Falcon has no policy, and needs unconfined_service_t',
    ];
  return [
    'warning',
    `${mode}, and Falcon has no policy`,
    'if a replica does not start or falcon protect fails, look for denials with ausearch -m avc -ts recent',
  ];
}

function apparmor(profiles: readonly string[]): Judged {
  return [
    'warning',
    `enforces the profile ${profiles.join(', ')}`,
    "it may deny the guest's files: install Falcon's package, which has its own swtpm, or use aa-complain",
  ];
}

/** Only the zones that replication arrives in count. Without a node, any interface with an address may carry it. */
function firewalld(
  zones: readonly FirewallZone[],
  { addresses }: HostFacts,
  node: NodeConfig | null,
): Judged {
  const port = node?.port ?? firstPort;
  const isUsed = (device: string, address: string): boolean =>
    node === null
      ? !hostOnlyDevices.test(device) && !address.startsWith('fe80:')
      : addressesOf(node).includes(address);
  for (const [label, all] of Object.entries(addresses)) {
    const device = label.replace(/:.*/, '');
    for (const address of all.filter((one) => isUsed(device, one))) {
      const zone = zoneOf(zones, device, address);
      if (zone === undefined || opens(zone.ports, port)) continue;
      const found = `the zone ${zone.name} of ${device} does not list TCP port ${port}`;
      const open = `firewall-cmd --permanent --zone=${zone.name} --add-port=7400-7499/tcp`;
      return ['warning', found, `${open} && firewall-cmd --reload`];
    }
  }
  return ['good', `opens TCP port ${port}`];
}

/** A zone of sources comes before that of the interface. Peers are taken to be in this address's subnet. */
function zoneOf(zones: readonly FirewallZone[], device: string, address: string): FirewallZone | undefined {
  return (
    zones.find(({ sources }) => sources.some((source) => isWithin(source, address))) ??
    zones.find(({ interfaces }) => interfaces.includes(device)) ??
    zones.find(({ isDefault }) => isDefault)
  );
}

/** `source` may also be a MAC address or an ipset, which match nothing here. */
function isWithin(source: string, address: string): boolean {
  const [, network = '', prefix] = /^(.*)\/(\d+)$/.exec(source) ?? [];
  if (isIP(network) !== isIP(address)) return false;
  const family = isIP(address) === 4 ? 'ipv4' : 'ipv6';
  const subnet = new BlockList();
  subnet.addSubnet(network, Number(prefix), family);
  return subnet.check(address, family);
}

function opens(ranges: readonly string[], port: number): boolean {
  return ranges.some((range) => {
    const [first = 0, last = first] = range.split('-').map(Number);
    return first <= port && port <= last;
  });
}
