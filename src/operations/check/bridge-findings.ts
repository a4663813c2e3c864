/** What a host's bridges and its firewall do to the VM's frames. */
import type { HostFacts } from '../../adapters/host-facts.js';
import type { NodeConfig } from '../../api/config/config.js';
import { parsePort } from '../../lib/bridge-port.js';
import type { Checks, Judged } from '../../lib/finding.js';

/** Only what is active on the host is listed. Without a node, all bridges that have an uplink are checked. */
export function bridgeChecks(facts: HostFacts, node: NodeConfig | null): Checks {
  if (node?.vm === false) return {};
  const own = node?.bridges.map((port) => parsePort(port).bridge);
  const delays = Object.entries(facts.stpDelays).filter(([name]) => own?.includes(name) ?? true);
  return {
    ...(delays.length > 0 && { 'spanning-tree': spanningTree(delays) }),
    ...(facts.dropsInvalid && { conntrack: conntrack(facts) }),
  };
}

function spanningTree(delays: readonly (readonly [bridge: string, seconds: number])[]): Judged {
  return [
    'warning',
    delays.map(([name, seconds]) => `STP on ${name} blocks a new tap for ${seconds} s`).join(', '),
    'a replica that starts protects the VM that much later. If the bridge has one uplink, turn STP off, ' +
      'as with nmcli connection modify NAME bridge.stp no: docs/operating/install.md',
  ];
}

function conntrack({ picksUpConnections }: HostFacts): Judged {
  const found = 'the firewall drops invalid packets of bridged connections';
  if (picksUpConnections) return ['good', `${found}; Falcon clears the VM's stale entries`];
  return [
    'warning',
    `${found}, and tracks only those that began on this host`,
    'sysctl -w net.netfilter.nf_conntrack_tcp_loose=1, or open connections hang when the VM moves here',
  ];
}
