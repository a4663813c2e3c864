/** Faults that leave a host of a cluster on this machine alive. Each function injects one, and returns its repair. */
import { execFileSync, spawnSync } from 'node:child_process';

import type { ClusterConfig } from '../../src/api/config/config.js';
import { signal } from '../../src/lib/processes.js';

export type Repair = () => void;

export function hang(...pids: readonly number[]): Repair {
  for (const pid of pids) signal(pid, 'SIGSTOP');
  return () => pids.forEach((pid) => signal(pid, 'SIGCONT'));
}

/** The switches of cluster/hosts/net, and a host's end of the cable to each. */
const hostPorts = { lan0: 'up0', rep0: 'st0' } as const;

export interface Cable {
  /** The last eight characters of the cluster's name. */
  readonly clusterId: string;
  readonly node: string;
  readonly network: keyof typeof hostPorts;
}

/** Drops all frames of one direction, as the host sees it. The carrier stays. */
export function cutOneWay(cable: Cable, direction: 'out' | 'in'): Repair {
  return addQdisc(cable, direction, ['pfifo', 'limit', '0']);
}

/** Cuts one direction of all replication, and leaves the VM's LAN alone. The fallbacks there lose their routes. */
export function cutReplication(
  { cluster, nodes }: ClusterConfig,
  node: string,
  direction: 'out' | 'in',
): Repair {
  const own = nodes.filter(({ name }) => name === node);
  const others = nodes.filter(({ name }) => name !== node);
  const [senders, receivers] = direction === 'out' ? [own, others] : [others, own];
  const route = (verb: string): void => {
    for (const { netns } of senders)
      for (const address of receivers.flatMap(({ fallbacks = [] }) => fallbacks))
        execFileSync('ip', ['-n', netns ?? '', 'route', verb, 'blackhole', address]);
  };
  route('add');
  const repair = cutOneWay({ clusterId: cluster.slice(-8), node, network: 'rep0' }, direction);
  return () => {
    route('delete');
    repair();
  };
}

/** The switch of the replication network forwards nothing. */
export function failSwitch(clusterId: string): Repair {
  const set = (state: string): void =>
    void execFileSync('ip', ['-n', `falcon-${clusterId}-lan`, 'link', 'set', 'rep0', state]);
  set('down');
  return () => set('up');
}

/** Limits what the host receives. `rate`: as tc takes it. */
export function slowDown(cable: Cable, rate: string): Repair {
  return addQdisc(cable, 'in', ['tbf', 'rate', rate, 'burst', '128k', 'latency', '10ms']);
}

/** Whether the kernel has netem. It is tried in a network namespace of its own. */
export function canDelayLinks(): boolean {
  return spawnSync('unshare', ['--net', 'tc', 'qdisc', 'add', 'dev', 'lo', 'root', 'netem']).status === 0;
}

/** Delays what the host receives. */
export function delayLink(cable: Cable, ms: number): Repair {
  return addQdisc(cable, 'in', ['netem', 'delay', `${ms}ms`]);
}

function addQdisc(cable: Cable, direction: 'out' | 'in', qdisc: readonly string[]): Repair {
  const { clusterId, node, network } = cable;
  const netns = `falcon-${clusterId}-${direction === 'out' ? node : 'lan'}`;
  const port = direction === 'out' ? hostPorts[network] : switchPort(cable);
  const tc = (verb: string, ...args: string[]): void =>
    void execFileSync('tc', ['-n', netns, 'qdisc', verb, 'dev', port, 'root', ...args]);
  tc('add', ...qdisc);
  return () => tc('delete');
}

export function switchPort({ clusterId, node, network }: Cable): string {
  const listed = execFileSync('ip', ['-j', '-n', `falcon-${clusterId}-lan`, 'link'], { encoding: 'utf8' });
  const links = JSON.parse(listed) as { ifname: string; ifalias?: string }[];
  const port = links.find(({ ifalias }) => ifalias?.startsWith(`${node}:${network}:`));
  if (port === undefined) throw new Error(`${node} has no cable to ${network}`);
  return port.ifname;
}
