/** The result of one check of `falcon doctor`, or of a command's rehearsal. Decisions use its code, never its text. */

/**
 * How a finding was established, which decides what a bad one stops.
 *
 * - `inferred`: from the host's settings, so it can be wrong.
 * - `optional`: by a trial of something that a replica starts without.
 * - `start`: by a trial of something that a replica's start needs.
 * - `probe`: by a trial between hosts, or against the running guest.
 * - `untried`: a trial could not run, so nothing is known.
 */
export type Basis = 'inferred' | 'optional' | 'start' | 'probe' | 'untried';

/** By code: the value of `what`, and the basis. Codes and names are released in `doctor --json`. */
export const findingTable = {
  kernel: ['kernel', 'inferred'],
  'node-js': ['Node', 'inferred'],
  privileges: ['rights', 'inferred'],
  kvm: ['KVM', 'inferred'],
  qemu: ['QEMU', 'inferred'],
  numa: ['NUMA', 'inferred'],
  tun: ['taps', 'inferred'],
  realtime: ['realtime', 'inferred'],
  'locked-memory': ['locked memory', 'inferred'],
  'shared-memory': ['/dev/shm', 'inferred'],
  'log-space': ['disk', 'inferred'],
  fsync: ['forcing to disk', 'inferred'],
  clock: ['clock', 'inferred'],
  'bridge-firewall': ['bridge firewall', 'inferred'],
  'spanning-tree': ['spanning tree', 'inferred'],
  conntrack: ['conntrack', 'inferred'],
  confinement: ['confinement', 'inferred'],
  selinux: ['SELinux', 'inferred'],
  apparmor: ['AppArmor', 'inferred'],
  firewalld: ['firewalld', 'inferred'],
  rdma: ['RDMA', 'inferred'],
  'vm-network': ["VM's network", 'inferred'],
  versions: ['versions', 'inferred'],
  clocks: ['clocks', 'inferred'],
  cpu: ['CPU', 'inferred'],
  cpus: ['CPUs', 'inferred'],
  paths: ['paths', 'inferred'],
  readiness: ['readiness', 'inferred'],
  memory: ['memory', 'inferred'],
  vcpus: ['vCPUs', 'inferred'],
  'disk-space': ['room for disks', 'inferred'],
  programs: ['programs', 'optional'],
  metrics: ['metrics', 'optional'],
  storage: ['storage', 'start'],
  'bridge-ports': ['bridge ports', 'start'],
  'new-devices': ['new devices', 'start'],
  'disk-images': ['disk images', 'start'],
  media: ['media', 'start'],
  'boot-files': ['boot files', 'start'],
  machine: ['machine', 'start'],
  /** A step of a host with release 0.4.0, which reports no codes. */
  uncoded: ['start', 'start'],
  'guest-cpu': ["guest's CPU", 'probe'],
  port: ['port', 'probe'],
  fallback: ['fallback', 'probe'],
  'rdma-port': ['RDMA port', 'probe'],
  'rdma-write': ['RDMA write', 'probe'],
  sandbox: ['sandbox', 'untried'],
  reach: ['reach', 'untried'],
  release: ['release', 'untried'],
  peer: ['peer', 'untried'],
} as const satisfies Readonly<Record<string, readonly [what: string, basis: Basis]>>;

export type FindingCode = keyof typeof findingTable;

export interface Finding {
  readonly code: FindingCode;
  /** Distinguishes findings of one code on one host: a path, a bridge, an address. Absent: there is only one. */
  readonly subject?: string;
  /** A label for people. */
  readonly what: string;
  /** `bad`: a replica cannot run, or cannot protect the VM. `warning`: it can, with a drawback. */
  readonly state: 'good' | 'warning' | 'bad';
  readonly found: string;
  /** Empty: there is nothing to do. */
  readonly remedy: string;
  /** `--unchecked` makes it a warning. */
  readonly canOverride: boolean;
}

/** A reason to refuse a command, as it is printed. */
export type Obstacle = Pick<Finding, 'what' | 'remedy'>;

export type Judged = readonly [
  state: Finding['state'],
  found: string,
  remedy?: string,
  more?: Partial<Pick<Finding, 'subject' | 'what' | 'canOverride'>>,
];

export type Checks = Readonly<Partial<Record<FindingCode, Judged>>>;

export function findingOf(code: FindingCode, ...[state, found, remedy = '', more]: Judged): Finding {
  const [what, basis] = findingTable[code];
  const canOverride = basis === 'inferred' || basis === 'optional';
  return { code, what, state, found, remedy, canOverride, ...more };
}

export function asFindings(checks: Checks): Finding[] {
  return Object.entries(checks).map(([code, judged]) => findingOf(code as FindingCode, ...judged));
}

export function basisOf({ code }: Pick<Finding, 'code'>): Basis {
  return findingTable[code][1];
}
