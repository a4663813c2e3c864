/**
 * What Proxmox VE derives for a VM beside the lines of its configuration: the machine's version, CPU flags, chipset
 * options and the devices' settings. `qm showcmd` has all that. Without it, the defaults of version 9 are assumed and listed.
 */
import {
  type DomainMachine,
  isDisplay,
  isNic,
  queuesOf,
  type Settings,
  withoutCpuFeatures,
} from '../lib/domain.js';
import { isNewer, ownMachineType, qemuSeries } from '../lib/machine-types.js';
import type { Differences } from './differences.js';
import type { CommandLine } from './libvirt-command-line.js';
import { isOn, type ProxmoxConfig } from './proxmox-config.js';

export type Derived = Pick<DomainMachine, 'machineType' | 'machine' | 'cpu' | 'rtc' | 'globals'>;

/** Proxmox VE's numbers for the values of `ostype`. */
const windowsVersions: Readonly<Record<string, number>> = {
  ...{ wxp: 5, w2k: 5, w2k3: 5, w2k8: 6, wvista: 6 },
  ...{ win7: 7, win8: 8, win10: 10, win11: 11 },
};

export function windowsVersionOf(config: ProxmoxConfig): number {
  return windowsVersions[config.get('ostype').main() ?? ''] ?? 0;
}

/** Proxmox VE pins the machine of a Windows VM by its age. */
function windowsMachineVersion(config: ProxmoxConfig): string {
  const created = config.get('meta').get('creation-qemu') ?? '0.0';
  return isNewer(created, '9.0') ? created : '5.1';
}

/** null: the machine follows the host's QEMU. With `line` that makes no difference, since it has the devices. */
export function machineVersionIn(config: ProxmoxConfig, line: CommandLine | null): string | null {
  const type = line?.machineType ?? config.get('machine').main('type') ?? '';
  const version = /^pc(?:-q35|-i440fx)?-(\d+\.\d+)/.exec(type)?.[1];
  if (version !== undefined || line !== null) return version ?? qemuSeries.newer;
  return windowsVersionOf(config) > 0 ? windowsMachineVersion(config) : null;
}

/** `given`: like `q35` or `pc-i440fx-9.2+pve1`. One without a version follows the host's QEMU, so any version suits it. */
function machineTypeOf(given: string, differences: Differences): string {
  const version = /^pc(?:-q35|-i440fx)?-(\d+\.\d+)/.exec(given)?.[1];
  if (version === undefined) return ownMachineType(given);
  const chipset = given.includes('q35') ? 'q35' : 'i440fx';
  const isKept = !isNewer(version, qemuSeries.newer) && isNewer(version, '2.3');
  const type =
    isKept || isNewer(version, qemuSeries.newer)
      ? `pc-${chipset}-${isKept ? version : qemuSeries.newer}`
      : ownMachineType(given);
  if (!isKept) differences.changed(`machine type ${given} becomes ${type}`);
  return type;
}

/** `hasModel`: the VM keeps its CPU model, and so the features that go with it. */
export function derivedFrom(line: CommandLine, hasModel: boolean, differences: Differences): Derived {
  for (const what of line.unsupported) differences.dropped(what);
  return {
    machineType: machineTypeOf(line.machineType, differences),
    machine: { usb: 'off', ...line.machine },
    cpu: hasModel ? line.cpu : withoutCpuFeatures(line).cpu,
    rtc: { base: 'utc', ...line.rtc },
    globals: line.globals,
  };
}

export function assumeDerived(config: ProxmoxConfig, differences: Differences): Derived {
  const value = (key: string, name?: string): string | undefined => config.get(key).main(name);
  const assume = <T>(what: string, holds: boolean, settings: T): T | undefined => {
    if (holds) differences.assumed(what);
    return holds ? settings : undefined;
  };
  const windows = windowsVersionOf(config);
  const given = value('machine', 'type') ?? 'pc';
  const created = config.get('meta').get('creation-qemu') ?? '0.0';
  const isPinned = given.startsWith('pc-');
  const pinned = assume(
    'Proxmox VE pins the machine type of this Windows VM by its age',
    windows > 0 && !isPinned,
    `pc-${given === 'q35' ? 'q35' : 'i440fx'}-${windowsMachineVersion(config)}`,
  );
  const machineType = machineTypeOf(pinned ?? given, differences);
  const isBios = value('bios') !== 'ovmf';
  const hyperV = windows >= (isBios ? 6 : 8) && isOn(value('kvm'), true);
  differences.assumed(
    `HPET is ${windows > 0 ? 'off' : 'on'}; qm showcmd says what Proxmox VE derives (--showcmd)`,
  );
  return {
    machineType,
    machine: {
      ...{ usb: 'off', hpet: windows > 0 ? 'off' : 'on', acpi: isOn(value('acpi'), true) ? 'on' : 'off' },
      ...assume(
        'SMM is off, as with SeaBIOS and no display',
        isBios && /^(serial|none)/.test(value('vga', 'type') ?? ''),
        { smm: 'off' },
      ),
    },
    cpu: {
      ...assume(`the Hyper-V enlightenments of ostype ${value('ostype')}`, hyperV, enlightenments(windows)),
      ...(isOn(config.get('cpu').get('hidden')) && { kvm: 'off' }),
    },
    rtc: {
      base: isOn(value('localtime'), windows > 0) ? 'localtime' : 'utc',
      ...(windows > 0 && { driftfix: 'slew' }),
    },
    globals: {
      ...assume(
        "bridges have no ACPI hotplug, which keeps the NIC's name in a Linux VM from before QEMU 6.1",
        given === 'q35' && value('ostype') === 'l26' && !isNewer(created, '6.0'),
        { 'ICH9-LPC.acpi-pci-hotplug-with-bridge-support': 'off' },
      ),
      ...(windows >= 6 && { 'kvm-pit.lost_tick_policy': 'discard' }),
      ...sleepStates(config, pinned ?? given, differences),
    },
  };
}

function enlightenments(windows: number): Settings {
  const names = [
    'vapic',
    'time',
    'reset',
    'vpindex',
    'runtime',
    ...(windows >= 7 ? ['relaxed', 'synic', 'stimer', 'ipi'] : []),
  ];
  return { 'hv-spinlocks': '0x1fff', ...Object.fromEntries(names.map((name) => [`hv-${name}`, 'on'])) };
}

/** They are off by default from the machine version 9.2+pve1 on. */
function sleepStates(config: ProxmoxConfig, type: string, differences: Differences): Settings {
  const version = /^pc-\D*?(?:q35-|i440fx-)?(\d+\.\d+)/.exec(type)?.[1];
  const byDefault = version !== undefined && !isNewer(version, '9.2') && !/9\.2\+pve[1-9]/.test(type);
  if (version === undefined)
    differences.assumed('the sleep states S3 and S4 are off, as since Proxmox VE 8.4');
  const device = type.includes('q35') ? 'ICH9-LPC' : 'PIIX4_PM';
  const off = ['s3', 's4'].filter((state) => !isOn(config.get('machine').get(`enable-${state}`), byDefault));
  return Object.fromEntries(off.map((state) => [`${device}.disable_${state}`, '1']));
}

/**
 * The devices of the command line, with Falcon's drives. `assumed`: those that the configuration gives. They stand in
 * for a drive, NIC or display that Falcon lacks, and supply the board, which the command line only names.
 */
export function devicesFrom(
  line: CommandLine,
  assumed: readonly Settings[],
  board: readonly Settings[],
): Settings[] {
  const kept = [...board];
  const has = (id: unknown): boolean => kept.some((one) => one['id'] === id);
  const parentOf = ({ bus }: Settings): string => String(bus).replace(/\.\d+$/, '');
  const hasBus = (device: Settings): boolean =>
    device['bus'] === undefined ||
    /^(pcie?\.0|ide\.\d)$/.test(String(device['bus'])) ||
    has(device['bus']) ||
    has(parentOf(device));
  const twinOf = (device: Settings): Settings | undefined =>
    assumed.find((one) =>
      device['driver'] === 'tpm-tis'
        ? one['driver'] === 'tpm-tis'
        : one['id'] !== undefined && one['id'] === device['id'],
    );
  for (const device of line.devices) {
    if (!hasBus(device)) continue;
    const twin = twinOf(device);
    const needsTwin = isNic(device) || /^(ide-|scsi-|virtio-blk|tpm-)/.test(String(device['driver']));
    if (!needsTwin) kept.push(device);
    else if (twin !== undefined) kept.push(withBackend(device, twin));
  }
  const isReplaced = (device: Settings): boolean =>
    isDisplay(device)
      ? !kept.some(isDisplay)
      : ('drive' in device || isNic(device)) && device['id'] !== undefined && !has(device['id']);
  for (const device of assumed.filter(isReplaced)) {
    const controller = assumed.find((one) => one['id'] === parentOf(device));
    kept.push(...(controller === undefined || hasBus(device) ? [] : [controller]), device);
  }
  return kept;
}

function withBackend(device: Settings, twin: Settings): Settings {
  if (!isNic(device)) return { ...device, drive: twin['drive']! };
  if (device['driver'] !== 'virtio-net-pci') return { ...device, mac: twin['mac']! };
  const pairs = device['mq'] === true ? (Number(device['vectors']) - 2) / 2 : 1;
  return { host_mtu: twin['host_mtu']!, ...device, mac: twin['mac']!, ...queuesOf(pairs) };
}
