/** The test VM's network on one host: a bridge without an uplink, and a namespace for the client. The host gets no address or route. */
import { spawn } from 'node:child_process';
import type { Socket } from 'node:dgram';
import { join } from 'node:path';

import { ip } from '../../adapters/host/bridge.js';
import { clientNamespace } from '../../api/directory/cluster.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { keepTail, says } from '../../lib/processes.js';
import { repositoryRoot } from '../../lib/root.js';
import { testBridgeOf, testClient, testVm } from './test-vm.js';

/** As cluster/hosts/net names it, which makes the network of a cluster on one machine. */
const clientNic = 'cl0';

function devicesOf(cluster: string): [bridge: string, port: string] {
  return [testBridgeOf(cluster), `${testBridgeOf(cluster)}c`];
}

/** Errors: TAP_OPEN. */
export function makeNetwork(cluster: string): void {
  const [bridge, port] = devicesOf(cluster);
  const netns = clientNamespace(cluster);
  ip('netns', 'add', netns);
  ip('link', 'add', bridge, 'type', 'bridge', 'forward_delay', '0', 'mcast_snooping', '0');
  ip('link', 'add', port, 'master', bridge, 'type', 'veth', 'peer', 'name', clientNic, 'netns', netns);
  for (const device of [bridge, port]) {
    // This fails on a host without IPv6.
    says('ip', 'link', 'set', device, 'addrgenmode', 'none');
    ip('link', 'set', device, 'up');
  }
  ip('-n', netns, 'address', 'add', `${testClient.address}/${testVm.prefix}`, 'dev', clientNic);
  ip('-n', netns, 'link', 'set', clientNic, 'address', testClient.mac, 'up');
}

/** Removes what exists of it. Errors: TAP_OPEN. */
export function removeNetwork(cluster: string): void {
  for (const device of devicesOf(cluster))
    if (says('ip', 'link', 'show', device) !== null) ip('link', 'delete', device);
  const netns = clientNamespace(cluster);
  if (says('ip', '-n', netns, 'link') !== null) ip('netns', 'delete', netns);
}

/** Node.js cannot enter a namespace, so a child binds the socket and passes it here. Errors: TAP_OPEN. */
export async function openClientSocket(cluster: string): Promise<Socket> {
  const netns = clientNamespace(cluster);
  ip('-n', netns, 'neighbour', 'replace', testVm.address, 'lladdr', testVm.mac, 'dev', clientNic);
  const program = join(repositoryRoot, 'dist/src/hosts/selftest/bind-socket.js');
  const child = spawn('ip', ['netns', 'exec', netns, process.execPath, program], {
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  });
  const stderr = keepTail(child.stderr!);
  return new Promise((resolve, reject) => {
    child.once('message', (_message, socket) => resolve(socket as Socket));
    child.once('error', (error) => reject(new FalconError('TAP_OPEN', messageOf(error), { cause: error })));
    child.once('close', () => reject(new FalconError('TAP_OPEN', `no socket in ${netns}: ${stderr()}`)));
  });
}
