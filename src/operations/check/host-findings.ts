/** What a host lacks for a replica, and what helps. */
import type { HostFacts } from '../../adapters/host-facts.js';
import { logBytesOf } from '../../api/config/cluster-config.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { parsePort } from '../../lib/bridge-port.js';
import { mebibyte } from '../../lib/disks.js';
import { asFindings, findingOf, type Finding, type Judged } from '../../lib/finding.js';
import { isNewer } from '../../lib/machine-types.js';
import { formatBytes } from '../../lib/units.js';
import { bridgeChecks } from './bridge-findings.js';
import { qemuConfinementChecks } from './confinement-findings.js';
import { confinementChecks, nodeJs } from './platform-findings.js';

const notNeeded: Judged = ['good', 'not needed on a witness'];

const kernelLeast = '6.1';
const slowForceMs = 10;
/** What time services can correct. */
const driftMaxPpm = 500;
const memlockLeast = 64 * mebibyte;

/** `config`: of the cluster that the host is for; null: of none yet. `node`: which one of it the host is, if it is one of its own. */
export function findingsOf(
  facts: HostFacts,
  config: ClusterConfig | null,
  node: NodeConfig | null = null,
): Finding[] {
  const isWitness = node?.vm === false;
  return asFindings({
    kernel: isNewer(kernelLeast, facts.kernel)
      ? ['warning', `Linux ${facts.kernel}`, `Falcon is tested with ${kernelLeast} and newer`]
      : ['good', `Linux ${facts.kernel}`],
    'node-js': nodeJs(facts),
    privileges: facts.root
      ? ['good', 'root']
      : ['bad', 'not root', 'run it as root: taps and namespaces are made'],
    kvm: isWitness ? notNeeded : kvm(facts, config),
    ...(facts.qemu === null ? {} : { qemu: qemu(facts.qemu) }),
    numa: numa(facts.numa),
    tun: facts.tun ? ['good', '/dev/net/tun'] : ['bad', 'no /dev/net/tun', 'modprobe tun'],
    realtime: facts.realtime
      ? ['good', 'permitted']
      : [
          'warning',
          'not permitted',
          'give the daemon CAP_SYS_NICE: a busy host can cost a replica its leadership',
        ],
    'locked-memory': lockedMemory(facts, config),
    'shared-memory': isWitness ? notNeeded : sharedMemory(facts, config),
    'log-space': disk(facts, config, node),
    fsync: forcing(facts),
    clock: clock(facts),
    'bridge-firewall': bridge(facts),
    ...bridgeChecks(facts, node),
    ...qemuConfinementChecks(facts, config, node),
    ...confinementChecks(facts, config, node),
    rdma: rdma(facts, config, node),
    ...(node === null ? {} : { 'vm-network': network(facts, config, node) }),
  });
}

/** All hosts run the VM in the same way. */
function kvm({ kvm: there }: HostFacts, config: ClusterConfig | null): Judged {
  if (there) return ['good', '/dev/kvm'];
  const remedy = 'switch virtualisation on in the firmware, or nested virtualisation';
  const vm = config?.vm.kind === 'qemu' ? config.vm : null;
  if (vm?.accelerator === 'kvm') return ['bad', 'no /dev/kvm', `${remedy}: vm.accelerator is kvm`];
  return ['warning', 'no /dev/kvm', `${remedy}; guests are emulated without`];
}

function qemu({ installed, newer }: NonNullable<HostFacts['qemu']>): Judged {
  const found = `built from Debian's ${installed}`;
  if (newer === null) return ['good', found];
  return [
    'warning',
    `${found}; Debian has ${newer}`,
    'build and install a new package: docs/operating/qemu-updates.md',
  ];
}

function numa({ nodes, balancing }: HostFacts['numa']): Judged {
  if (nodes <= 1) return ['good', 'one node'];
  if (!balancing) return ['good', `${nodes} nodes, automatic balancing is off`];
  return [
    'warning',
    `${nodes} nodes, automatic balancing is on`,
    "sysctl -w kernel.numa_balancing=0: it skips the guest's RAM, but delays the daemon and makes video memory count as dirty",
  ];
}

/** Disks have holes, and grow up to their size as the guest writes. */
function disk(
  { diskFreeBytes, diskUsedBytes }: HostFacts,
  config: ClusterConfig | null,
  node: NodeConfig | null,
): Judged {
  const found = `${formatBytes(diskFreeBytes)} free`;
  const log = logBytes(config);
  if (diskFreeBytes + diskUsedBytes < log)
    return ['bad', found, `the log keeps up to ${formatBytes(log)}`, { subject: `${log} bytes` }];
  const disks =
    config?.vm.kind === 'qemu' &&
    node?.vm !== false &&
    (node?.disks ?? []).length === 0 &&
    node?.storage === undefined
      ? config.vm.disks
      : [];
  const guest = disks.reduce((sum, { sizeMiB }) => sum + sizeMiB * mebibyte, 0);
  if (diskFreeBytes + diskUsedBytes >= log + guest) return ['good', found];
  return [
    'warning',
    found,
    `the VM's disks can grow to ${formatBytes(guest)}, and the log to ${formatBytes(log)}: a host whose disk is full leaves the cluster`,
  ];
}

/** Over verbs a session locks the guest's memory. */
function lockedMemory({ memlockBytes, root }: HostFacts, config: ClusterConfig | null): Judged {
  const found = memlockBytes === null ? 'no limit' : `${formatBytes(memlockBytes)} at most`;
  if (
    config?.fabric !== 'verbs' ||
    root ||
    memlockBytes === null ||
    memlockBytes >= memlockLeast + 2 * guestBytes(config)
  )
    return ['good', found];
  return [
    'bad',
    found,
    'set LimitMEMLOCK=infinity for the daemon (ulimit -l): RDMA writes into locked memory',
  ];
}

function sharedMemory({ shmFreeBytes }: HostFacts, config: ClusterConfig | null): Judged {
  const found = `${formatBytes(shmFreeBytes)} free`;
  const guest = guestBytes(config);
  const grow = 'mount -o remount,size=SIZE /dev/shm';
  if (shmFreeBytes < guest)
    return [
      'warning',
      found,
      `${grow}: a guest of ${formatBytes(guest)} that does not fit uses anonymous memory`,
    ];
  if (shmFreeBytes < 2 * guest)
    return [
      'warning',
      found,
      `${grow}: with room for two guests, an aborted resync leaves the old guest intact`,
    ];
  return ['good', found];
}

function forcing({ forcesMs }: HostFacts): Judged {
  if (forcesMs.length === 0) return ['warning', 'nothing can be written there', 'run it as root'];
  const at = (share: number): number => forcesMs[Math.floor(share * (forcesMs.length - 1))] ?? 0;
  const [usual, slow] = [at(0.5), at(0.99)];
  const found = `${usual.toFixed(2)} ms, the slowest of a hundred ${slow.toFixed(2)} ms`;
  return usual < slowForceMs
    ? ['good', found]
    : [
        'warning',
        found,
        'put DIR on a faster disk: slow fsyncs delay elections, and responses that follow a disk write',
      ];
}

function clock({ clockSource, clockSynchronised, clockDriftPpm }: HostFacts): Judged {
  const drift = clockDriftPpm === null ? '' : `, ${Math.abs(clockDriftPpm).toFixed(1)} ppm off`;
  const found = `${clockSource}${drift}, ${clockSynchronised === null ? 'nobody says whether it is set by a server' : clockSynchronised ? 'set by a time server' : 'not set by a time server'}`;
  if (Math.abs(clockDriftPpm ?? 0) > driftMaxPpm)
    return [
      'warning',
      found,
      'such drift suggests a faulty clock, and leases depend on it: see the log of the time service',
    ];
  if (!['tsc', 'kvm-clock', 'hyperv_clocksource_tsc_page', 'arch_sys_counter'].includes(clockSource))
    return [
      'warning',
      found,
      'with a slow clock source every clock read is a system call; dmesg shows why the TSC is not used',
    ];
  return clockSynchronised === false
    ? ['warning', found, 'install chrony or systemd-timesyncd: logs of hosts are hard to compare otherwise']
    : ['good', found];
}

function bridge({ bridgeFiltered, forwarding, bridgeDrops }: HostFacts): Judged {
  const silent = 'else the VM is silent here after a failover';
  if (bridgeDrops)
    return ['bad', 'drops bridged traffic', `nft list ruleset: let frames of the VM pass, ${silent}`];
  if (!bridgeFiltered) return ['good', 'does not filter bridged traffic'];
  const does = { accepted: 'lets it pass', dropped: 'drops it' };
  const found = `filters bridged traffic, and ${forwarding === null ? 'its default policy is unknown' : `by default ${does[forwarding]}`}`;
  if (forwarding === 'accepted') return ['good', found];
  return [
    forwarding === 'dropped' ? 'bad' : 'warning',
    found,
    `sysctl -w net.bridge.bridge-nf-call-iptables=0, ${silent}`,
  ];
}

function network({ bridges }: HostFacts, config: ClusterConfig | null, node: NodeConfig): Judged {
  const wanted = node.bridges.map((port) => parsePort(port).bridge);
  const packet = config?.vm.kind === 'qemu' ? config.vm.mtu : 1500;
  const found = wanted.map(
    (name) => `${name} ${bridges[name] === undefined ? 'is missing' : `takes ${bridges[name]} bytes`}`,
  );
  const unusable = wanted.filter((name) => (bridges[name] ?? 0) < packet);
  const remedy = unusable.some((name) => bridges[name] === undefined)
    ? "create the bridge, and add the NIC that is on the VM's network"
    : `ip link set BRIDGE mtu ${packet}, and all that is in it: the VM sends as much`;
  if (unusable.length > 0)
    return ['bad', found.join(', '), remedy, { subject: `${unusable.join(', ')}, MTU ${packet}` }];
  return ['good', found.join(', ') || 'its taps are there already'];
}

function rdma({ rdmaPorts }: HostFacts, config: ClusterConfig | null, node: NodeConfig | null): Judged {
  const found = rdmaPorts.map(
    ({ device, port, gids }) => `${device}/${port} (${gids.join(', ') || 'no GID'})`,
  );
  const all = found.join(', ') || 'no port that is up';
  if (config?.fabric !== 'verbs') return ['good', all];
  if (node?.vm === false && rdmaPorts.length === 0) return notNeeded;
  const { device = null, port = 1 } = node?.rdma ?? {};
  const own = rdmaPorts.filter((one) => device === null || (one.device === device && one.port === port));
  const wanted = device === null ? '' : `; nodes[].rdma wants ${device}/${port}`;
  if (own.length === 0)
    return [
      'bad',
      `${all}${wanted}`,
      'rdma link show lists ports; rdma link add NAME type rxe netdev DEVICE makes one',
    ];
  if (own.every(({ gids }) => gids.length === 0))
    return ['bad', all, 'give the network device of the port an address: replicas find each other by it'];
  return ['good', all];
}

const clocksApartMs = 1000;

/** What hosts must have alike, by node. */
export function compareHosts(
  hosts: Readonly<Record<string, HostFacts>>,
  askedAtMs: number,
  answeredAtMs: number,
): Finding[] {
  const all = Object.entries(hosts);
  const versions = new Set(all.map(([, { version }]) => version));
  const clocks = all.map(([, { timeMs }]) => timeMs);
  // All were asked between these two moments.
  const apart = Math.max(...clocks) - Math.min(...clocks) - (answeredAtMs - askedAtMs);
  return [
    versions.size === 1
      ? findingOf('versions', 'good', `all have ${all[0]?.[1].version}`)
      : findingOf(
          'versions',
          'warning',
          all.map(([node, { version }]) => `${node} has ${version}`).join(', '),
          'install the same package everywhere, then falcon restart --outdated',
        ),
    apart < clocksApartMs
      ? findingOf('clocks', 'good', 'agree')
      : findingOf(
          'clocks',
          'warning',
          `${(apart / 1000).toFixed(1)} s apart`,
          'install chrony or systemd-timesyncd: only the comparison of logs depends on it',
        ),
  ];
}

function guestBytes(config: ClusterConfig | null): number {
  return config?.vm.kind === 'qemu' ? config.vm.memoryMiB * mebibyte : 0;
}

/** Up to a quarter and two segments more than is kept. */
function logBytes(config: ClusterConfig | null): number {
  return config === null ? 0 : logBytesOf(config.log);
}
