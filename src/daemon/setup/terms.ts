/** What all members of a cluster must have in common before they may rely on each other. */
import { createHash } from 'node:crypto';

import { either, span, type Terms } from '../../adapters/control/hello.js';
import { hasStream } from '../../api/config/backups.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { timeoutOf } from '../../api/config/timeouts.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { safetyOf, type SafetyState, timingKeys } from '../../consensus/safety.js';
import { slotsOf } from '../../lib/hardware.js';
import { policyOf } from '../../lib/release-mode.js';

/**
 * The settings that must be equal on all members, by their paths in the configuration. Leases and elections
 * need equal timeouts, and commits equal durability. One member writes the rings that another reads, a
 * checkpoint loads only into an identical machine, and output hashes must cover the same bytes. Local
 * settings are omitted, and so are addresses, which change when a member moves.
 */
export function termsOf(
  config: ClusterConfig,
  safety: SafetyState = { count: 0, inForce: safetyOf(config), next: null, version: 0 },
): Terms {
  const { vm, output, nodes } = config;
  const witnesses = nodes.filter((node) => !node.vm).map(({ name }) => name);
  const reportMs = timeoutOf(config, 'reportMs');
  return {
    witnesses: witnesses.length === 0 ? 'none' : witnesses.join(' '),
    durability: either(safety.inForce.durability, (safety.next ?? safety.inForce).durability),
    ...timesOf(safety),
    // A member that reports less often than its peers expect would count as silent.
    ...(reportMs === timeoutOf({}, 'reportMs') ? {} : { 'timeouts.reportMs': String(reportMs) }),
    'log.ringBytes': String(config.log.ringBytes),
    firstBoot: config.firstBoot,
    'vm.kind': vm.kind,
    ...(config.fleet ? { fleet: 'true' } : {}),
    'vm.memoryMiB': vm.kind === 'qemu' ? String(vm.memoryMiB) : 'none',
    'vm.cpus': vm.kind === 'qemu' ? String(vm.cpus) : 'none',
    'vm.firmware': vm.kind === 'qemu' ? vm.firmware : 'none',
    'vm.disks': vm.kind === 'qemu' ? disksOf(vm) : 'none',
    'vm.accelerator': vm.kind === 'qemu' ? vm.accelerator : 'none',
    'vm.cpuModel': vm.kind === 'qemu' ? (vm.cpuModel ?? 'any') : 'none',
    ...(vm.kind === 'qemu' && vm.panicDevice ? { 'vm.panicDevice': 'true' } : {}),
    ...(vm.kind === 'qemu' && vm.watchdog ? { 'vm.watchdog': 'true' } : {}),
    ...(vm.kind === 'qemu' && vm.offloads === true ? { 'vm.offloads': 'true' } : {}),
    ...(vm.kind === 'qemu' ? hardwareTerms(vm) : {}),
    'vm.mac': vm.mac,
    'vm.address': vm.kind === 'qemu' ? `${vm.address}/${vm.prefix}` : vm.address,
    'vm.moreCards':
      cardsOf(vm)
        .slice(1)
        .map(({ mac, address }) => `${mac} ${address ?? 'any address'}`)
        .join(', ') || 'none',
    'vm.mtu': vm.kind === 'qemu' ? String(vm.mtu) : 'none',
    'vm.moreAddresses':
      vm.kind === 'none' || vm.moreAddresses === null ? 'any' : vm.moreAddresses.join(' ') || 'none',
    'tcp.encrypt': String(config.tcp.encrypt),
    'output.release': output.release,
    ...(hasStream(config) && policyOf(output) !== 'compared' ? { 'vm.backups': 'passive' } : {}),
    'output.ports': output.ports.map(({ port, release }) => `${port}: ${release}`).join(', ') || 'none',
    'output.queueBytes': String(output.queueBytes),
    'output.masks': masksOf(output.masks),
  };
}

/** During a change, a member reports both its current and its next values. */
function timesOf({ inForce, next }: SafetyState): Terms {
  return Object.fromEntries(
    timingKeys.map((key) => {
      const [now, then] = [inForce[key], (next ?? inForce)[key]];
      return [`timing.${key}`, now === then ? String(now) : span(Math.min(now, then), Math.max(now, then))];
    }),
  );
}

/**
 * Sizes are omitted, since a disk may be growing. Members with different sizes vote together, but do not
 * resync each other.
 */
function disksOf({ disks }: QemuVmConfig): string {
  return disks.map(({ name, bus }) => `${name} ${bus}`).join(', ') || 'none';
}

/** One term for each field, so that a refusal names what differs. */
function hardwareTerms({ hardware, disks, domain }: QemuVmConfig): Terms {
  const serials = disks.map(({ serial }) => serial ?? null);
  const fields = {
    ...(hardware === undefined ? {} : { ...hardware, slots: [...slotsOf(hardware)].sort() }),
    ...(serials.some((serial) => serial !== null) ? { diskSerials: serials } : {}),
    ...(domain && { domain }),
  };
  const terms = Object.entries(fields).map(([field, value]): [string, string] => [
    `vm.hardware.${field}`,
    termOf(value),
  ]);
  if (hardware === undefined || hardware.cdroms.length === 0) return Object.fromEntries(terms);
  // Images change while the VM runs.
  const drives = termOf(hardware.cdroms.map(({ name, bus }) => [name, bus]));
  return { ...Object.fromEntries(terms), 'vm.hardware.cdroms': drives };
}

function termOf(value: unknown): string {
  const json = JSON.stringify(value);
  return json.length <= 40 ? json : `digest ${createHash('sha256').update(json).digest('hex').slice(0, 12)}`;
}

/** Masks may be long, so their digest is compared. */
function masksOf(masks: ClusterConfig['output']['masks']): string {
  if (masks.length === 0) return 'none';
  const digest = createHash('sha256').update(JSON.stringify(masks)).digest('hex').slice(0, 12);
  return `for ${masks.length} ports, digest ${digest}`;
}
