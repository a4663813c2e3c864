/** `falcon protect` without `--host`: a trial with all replicas on this machine, whose LAN is joined to the domain's bridges. */
import { bridgesHere } from '../../adapters/host/bridge.js';
import { attributeOf, type DomainXml, type Element, portOf } from '../../adapters/libvirt/domain-xml.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import { whyNoPort } from '../../lib/bridge-port.js';
import type { Output } from '../output.js';
import { nameOf } from './fit-domain.js';
import { withTapsVlan } from './inspect-hosts.js';

export const trialNotice =
  'this is a trial on one machine: without --host, the VM survives the end of a replica, but not of this host';

/** For each NIC its bridge, or null if this machine has none for it. */
export async function uplinksOf(
  libvirt: Libvirt,
  xml: DomainXml,
  { say }: Output,
): Promise<(string | null)[]> {
  const bridges = bridgesHere();
  const uplinks: (string | null)[] = [];
  for (const nic of xml.devices('interface')) {
    const named = portOf(nic) ?? (await bridgeOfNetwork(libvirt, nic));
    const port = named === null ? null : withTapsVlan(named, nic);
    const isHere = port !== null && whyNoPort(bridges, port) === null;
    if (!isHere)
      say(
        `warning: ${nameOf(nic)} is on no bridge of this machine, so it moves to a private LAN, away from its clients`,
      );
    uplinks.push(isHere ? port : null);
  }
  return uplinks;
}

/** Only a running domain's XML names the bridge of a libvirt network. */
async function bridgeOfNetwork(libvirt: Libvirt, nic: Element): Promise<string | null> {
  const network = attributeOf(nic, 'source', 'network');
  if (network === null) return null;
  const info = await libvirt.run(['net-info', '--network', network]).catch(() => '');
  return /^Bridge: +(\S+)$/m.exec(info)?.[1] ?? null;
}
