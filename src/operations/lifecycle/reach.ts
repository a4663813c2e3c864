/** Where clients find the VM, and how to be one of them on this machine. */
import { spawn } from 'node:child_process';

import { clientNamespace } from '../../api/directory/cluster.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { usesNamespaces } from '../../api/host/lifecycle.js';

function hasPrivateLan(config: ClusterConfig): boolean {
  return usesNamespaces(config) && config.uplinks?.[0] == null;
}

/** Whether the VM's port takes a connection of a client. */
export async function portAnswers(config: ClusterConfig): Promise<boolean> {
  const { vm } = config;
  if (vm.kind === 'none') return true;
  const place = hasPrivateLan(config) ? ['ip', 'netns', 'exec', clientNamespace(config.cluster)] : [];
  const dial = ['timeout', '2', 'bash', '-c', `exec 3<>/dev/tcp/${vm.address}/${vm.port}`];
  const [command = '', ...args] = [...place, ...dial];
  const child = spawn(command, args, { stdio: 'ignore' });
  return new Promise((resolve) => {
    child.once('error', () => resolve(false));
    child.once('close', (code) => resolve(code === 0));
  });
}

/** One line, or none where there is no VM to talk to. `connected`: the caller has just connected to its port. */
export function reachLines(config: ClusterConfig, connected = false): string[] {
  const { vm } = config;
  if (vm.kind === 'none') return [];
  const address = `${vm.address} port ${vm.port}`;
  const place = connected ? `clients reach the VM at ${address}` : `configured address: ${address}`;
  if (!hasPrivateLan(config)) return [place];
  return [`${place}; on this machine start clients with: ip netns exec ${clientNamespace(config.cluster)}`];
}
