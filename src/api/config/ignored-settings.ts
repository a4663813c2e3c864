/**
 * The settings that have no effect beside the rest of their configuration. An edit that makes one is refused. A stored
 * configuration that has one still opens, so this is no part of parseConfig. test/unit/settings-applied.test.ts finds new ones.
 */
import { isDeepStrictEqual } from 'node:util';

import { isTpm } from '../../lib/disks.js';
import { devicesOf, type DomainMachine, isDisplay, type Settings, topologyOf } from '../../lib/domain.js';
import type { Hardware } from '../../lib/hardware.js';
import { invalid, isRecord, parse } from '../schema.js';
import { pollSchema } from './cluster-config.js';
import { type ClusterConfig, defaultRdma, defaultVerbs } from './config.js';
import { guardSchema } from './guard-config.js';
import { cardsOf, type QemuVmConfig } from './vm-config.js';

export interface IgnoredSetting {
  /** Like `vm.disks[0].bus`. */
  readonly path: string;
  /** It continues "has no effect". */
  readonly why: string;
  /** Some release of Falcon writes such a value itself, so only a change of it is the operator's. */
  readonly mayBeGenerated: boolean;
}

/** `path`: like `nodes[1].bridges`. */
export function valueAt(root: unknown, path: string): unknown {
  let value = root;
  for (const key of path.match(/\w+/g) ?? [])
    value = Array.isArray(value) ? value[Number(key)] : isRecord(value) ? value[key] : undefined;
  return value;
}

export function ignoredSettingsOf(config: ClusterConfig): IgnoredSetting[] {
  const { vm } = config;
  if (vm.kind !== 'qemu') return ofCluster(config);
  const { domain, hardware } = vm;
  return [
    ...ofCluster(config),
    ...ofVm(vm),
    ...(domain === undefined || hardware === undefined ? [] : ofDomain(vm, domain, hardware)),
  ];
}

/** Those that the operator has set since `before`; null: the configuration is new. */
export function newlyIgnored(config: ClusterConfig, before: ClusterConfig | null): IgnoredSetting[] {
  return ignoredSettingsOf(config).filter(({ path, mayBeGenerated }) =>
    before === null ? !mayBeGenerated : !isDeepStrictEqual(valueAt(config, path), valueAt(before, path)),
  );
}

/** `before`: as for newlyIgnored. Errors: CONFIG_INVALID. */
export function refuseIgnored(config: ClusterConfig, before: ClusterConfig | null): void {
  for (const { path, why } of newlyIgnored(config, before))
    invalid(path, `has no effect ${why}`, valueAt(config, path));
}

/** One sentence for each that the operator has set. */
export function describeIgnored(config: ClusterConfig): string[] {
  return newlyIgnored(config, null).map(({ path, why }) => `${path} has no effect ${why}`);
}

function ignoredIf(holds: boolean, path: string, why: string, mayBeGenerated = false): IgnoredSetting[] {
  return holds ? [{ path, why, mayBeGenerated }] : [];
}

/** The fields of a section that do not have their default. */
function changedIn(path: string, section: object, defaults: object, why: string): IgnoredSetting[] {
  return Object.entries(section).flatMap(([key, value]) =>
    ignoredIf(!isDeepStrictEqual(value, valueAt(defaults, key)), `${path}.${key}`, why),
  );
}

function ofCluster({ fabric, verbs, tcp, nodes, poll, guard: { service } }: ClusterConfig): IgnoredSetting[] {
  const needsVerbs = 'unless fabric is verbs';
  const { probe, path, command, intervalMs, timeoutMs, migrationThreshold } = service;
  const ofService = (fields: object, why: string): IgnoredSetting[] =>
    changedIn('guard.service', fields, parse(guardSchema, {}).service, why);
  return [
    ...(fabric === 'verbs' ? [] : changedIn('verbs', verbs, defaultVerbs, needsVerbs)),
    ...nodes.flatMap(({ rdma }, index) =>
      fabric === 'verbs' ? [] : changedIn(`nodes[${index}].rdma`, rdma, defaultRdma, needsVerbs),
    ),
    ...nodes.flatMap(({ vm, disks, storage, bridges }, index) =>
      Object.entries({ disks: disks[0], storage, bridges: bridges[0] }).flatMap(([key, value]) =>
        ignoredIf(!vm && value !== undefined, `nodes[${index}].${key}`, 'on a witness', true),
      ),
    ),
    ...ignoredIf(fabric === 'shm' && !tcp.encrypt, 'tcp.encrypt', 'with the fabric shm'),
    ...ignoredIf(
      poll.mode === 'busy' && poll.spinUs !== parse(pollSchema, {}).spinUs,
      'poll.spinUs',
      'unless poll.mode is adaptive',
    ),
    ...(probe === 'http' ? [] : ofService({ path }, 'unless guard.service.probe is http')),
    ...(probe === 'command' ? [] : ofService({ command }, 'unless guard.service.probe is command')),
    ...(probe === 'none'
      ? ofService({ intervalMs, timeoutMs, migrationThreshold }, 'without guard.service.probe')
      : []),
  ];
}

function ofVm(vm: QemuVmConfig): IgnoredSetting[] {
  const { firmware, kernel, initrd, append, disks, hardware } = vm;
  const bootOrder = hardware?.bootOrder ?? [];
  const noKernel = { kernel: null, initrd: null, append: '' };
  const hasVirtioNic = cardsOf(vm).some((_, index) => hardware?.nicModels[index] !== 'e1000e');
  return [
    ...(firmware === 'kernel'
      ? []
      : changedIn('vm', { kernel, initrd, append }, noKernel, 'unless vm.firmware is kernel')),
    ...ignoredIf(
      vm.readyAfterMs > 0 && !['started', 'port'].includes(vm.ready),
      'vm.readyAfterMs',
      'unless vm.ready is started',
    ),
    ...ignoredIf(vm.offloads === true && !hasVirtioNic, 'vm.offloads', 'without a virtio NIC', true),
    ...ignoredIf(
      firmware === 'kernel' && bootOrder.length > 0,
      'vm.hardware.bootOrder',
      'while vm.firmware is kernel',
      true,
    ),
    ...disks.flatMap((disk, index) => [
      ...ignoredIf(isTpm(disk) && disk.serial !== undefined, `vm.disks[${index}].serial`, 'for a TPM'),
      ...ignoredIf(
        isTpm(disk) && bootOrder.includes(disk.name),
        'vm.hardware.bootOrder',
        `for the TPM ${disk.name}`,
      ),
    ]),
  ];
}

/** The virtio ports that `vm.ready` reads. */
const readyPorts: Readonly<Record<string, string>> = {
  service: 'falcon.ready',
  agent: 'org.qemu.guest_agent.0',
};

const fixedByDomain = 'on a VM that keeps its machine in vm.domain';

/** How `vm.hardware` and `vm.disks` would name such a device. */
function kindOf({ driver }: Settings = {}): string {
  if (driver === 'virtio-net-pci') return 'virtio-net';
  if (driver === 'virtio-blk-pci') return 'virtio-blk';
  const prefix = String(driver).split('-')[0]!;
  return { scsi: 'virtio-scsi', ide: 'sata', tpm: 'tpm' }[prefix] ?? 'e1000e';
}

/** These settings only describe the domain's devices. */
function ofDomain(vm: QemuVmConfig, domain: DomainMachine, hardware: Hardware): IgnoredSetting[] {
  const macs = cardsOf(vm).map(({ mac }) => mac);
  const devices = devicesOf(domain, macs);
  const find = (key: string, value: string): Settings | undefined =>
    devices.find((one) => one[key] === value);
  const has = (driver: string): boolean => find('driver', driver) !== undefined;
  const differs = (path: string, actual: unknown, mayBeGenerated = false): IgnoredSetting[] =>
    ignoredIf(!isDeepStrictEqual(valueAt({ vm }, path), actual), path, fixedByDomain, mayBeGenerated);
  const port = readyPorts[vm.ready];
  return [
    ...differs('vm.hardware.machine', domain.machineType.includes('q35') ? 'q35' : 'i440fx'),
    ...differs('vm.hardware.display', devices.some(isDisplay) ? 'vga' : 'none'),
    ...differs('vm.hardware.rtc', domain.rtc['base'] ?? 'utc', true),
    ...differs('vm.hardware.rng', has('virtio-rng-pci'), true),
    ...differs('vm.hardware.slots', {}, true),
    ...differs('vm.watchdog', has('i6300esb'), !vm.watchdog),
    ...differs('vm.panicDevice', has('pvpanic'), true),
    ...macs.flatMap((mac, index) =>
      ignoredIf(
        (hardware.nicModels[index] ?? 'virtio-net') !== kindOf(find('mac', mac)),
        `vm.hardware.nicModels[${index}]`,
        fixedByDomain,
        true,
      ),
    ),
    ...hardware.cdroms.flatMap(({ name }, index) =>
      differs(`vm.hardware.cdroms[${index}].bus`, kindOf(find('drive', name)), true),
    ),
    ...vm.disks.flatMap(({ name, serial }, index) => [
      ...differs(`vm.disks[${index}].bus`, kindOf(find('drive', name)), true),
      ...(serial === undefined ? [] : differs(`vm.disks[${index}].serial`, find('drive', name)?.['serial'])),
    ]),
    ...ignoredIf(
      topologyOf(domain, vm.cpus) !== domain.topology,
      'vm.domain.topology',
      'unless its product is vm.cpus',
      true,
    ),
    ...ignoredIf(
      port !== undefined && find('name', port) === undefined,
      'vm.ready',
      `without the virtio port ${port}`,
    ),
  ];
}
