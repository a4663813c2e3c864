/** The devices of a Proxmox VE VM, at the fixed PCI addresses that its qemu-server gives them. */
import { unescape } from 'node:querystring';

import { queuesOf, type Settings } from '../lib/domain.js';
import { isNewer } from '../lib/machine-types.js';
import type { Differences } from './differences.js';
import { isOn, type Properties, type ProxmoxConfig } from './proxmox-config.js';
import { refuse } from './refusal.js';
import { wholeNumber } from './xml.js';

const ahciPorts = 6;

/** So many NICs and virtio disks are on the first bus, and the others behind a bridge. */
const onFirstBus = 6;

function at(bus: number, slot: number): Settings {
  return { bus: `pci.${bus}`, addr: `0x${slot.toString(16)}` };
}

export class ProxmoxDevices {
  readonly all: Settings[] = [];
  /** The type of a display adapter that `all` has as VGA. */
  replacedDisplay: string | null = null;
  private readonly isQ35: boolean;
  private readonly scsi: string;
  private readonly version: string | null;
  private readonly differences: Differences;

  /** `version`: of the machine type; null: it follows the host's QEMU. */
  constructor(config: ProxmoxConfig, isQ35: boolean, version: string | null, differences: Differences) {
    this.isQ35 = isQ35;
    this.version = version;
    this.scsi = config.get('scsihw').main() ?? 'lsi';
    this.differences = differences;
    this.all.push(...(isQ35 ? q35Board() : i440fxBoard(this.scsi === 'virtio-scsi-single')));
    this.addDisplay(config.get('vga'), config.get('tablet').main());
    this.addSmallDevices(config);
  }

  /** `more`: its `drive` and its `bootindex`. Returns its bus as SourceDisk has it. Errors: IMAGE_UNUSABLE. */
  addDrive(drive: Properties, kind: 'hd' | 'cd', more: Settings): string {
    const place = this.placeOf(drive, kind);
    const driver = String(place['driver']);
    const isVirtio = driver === 'virtio-blk-pci';
    const isScsi = driver.startsWith('scsi');
    const names = isVirtio ? ['serial'] : ['serial', 'wwn', ...(isScsi ? ['vendor', 'product'] : ['model'])];
    const identity = names.flatMap((name) =>
      drive.get(name) === undefined ? [] : [[name, unescape(drive.get(name)!)] as const],
    );
    const isSsd = !isVirtio && kind === 'hd' && isOn(drive.get('ssd'));
    this.all.push({
      ...{ ...place, id: drive.key, ...more, ...Object.fromEntries(identity) },
      // QEMU identifies a disk without a serial by the name of its back end.
      ...(isScsi && !this.isKnownBySerial(drive) && { device_id: `drive-${drive.key}` }),
      ...(isSsd && { rotation_rate: 1 }),
    });
    return isVirtio ? 'virtio-blk' : isScsi ? 'virtio-scsi' : 'sata';
  }

  /** Errors: IMAGE_UNUSABLE. */
  addNic(nic: Properties, model: string, more: Settings, mtu: number): void {
    const { key: id, index } = nic;
    if (index > 31) refuse(`Proxmox VE has no ${id}`);
    const place = { id, ...(index < onFirstBus ? at(0, 18 + index) : at(1, index - 5)), ...more };
    if (model !== 'virtio') return void this.all.push({ driver: model, ...place });
    const queues = queuesOf(wholeNumber(nic.get('queues') ?? '1', `queues of ${id}`));
    this.all.push({ driver: 'virtio-net-pci', ...place, rx_queue_size: 1024, host_mtu: mtu, ...queues });
  }

  /** From machine version 10.0 on, Proxmox VE sets the identifier of every SCSI disk itself. */
  private isKnownBySerial(drive: Properties): boolean {
    if (drive.get('serial') === undefined) return false;
    if (this.version !== null) return isNewer('10.0', this.version);
    this.differences.assumed(
      `${drive.key} has the identifier drive-${drive.key} in /dev/disk/by-id, as since Proxmox VE 9; before, it was its serial`,
    );
    return false;
  }

  private placeOf({ key, index }: Properties, kind: 'hd' | 'cd'): Settings {
    const bus = key.replace(/\d+$/, '');
    if (index > ({ ide: 3, sata: 5, virtio: 15 }[bus] ?? 30)) refuse(`Proxmox VE has no ${key}`);
    const [channel, unit] = [Math.floor(index / 2), index % 2];
    if (bus === 'virtio')
      return { driver: 'virtio-blk-pci', ...(index < onFirstBus ? at(0, 10 + index) : at(2, index - 5)) };
    if (bus === 'ide')
      return {
        driver: `ide-${kind}`,
        ...(this.isQ35 ? { bus: `ide.${channel + 2 * unit}` } : { bus: `ide.${channel}`, unit }),
      };
    if (bus === 'sata')
      return { driver: `ide-${kind}`, bus: `${this.controller('ahci', 'ahci0', at(0, 7))}.${index}` };
    if (!this.scsi.startsWith('virtio')) {
      this.differences.changed(
        `${key}: the ${this.scsi} controller becomes SATA, with another identifier in /dev/disk/by-id`,
      );
      const port = this.all.filter(({ id }) => /^scsi\d/.test(String(id))).length;
      const number = Math.floor(port / ahciPorts);
      return {
        driver: `ide-${kind}`,
        bus: `${this.controller('ahci', `scsihw${number}`, at(0, 5 + number))}.${port % ahciPorts}`,
      };
    }
    const [id, place] =
      this.scsi === 'virtio-scsi-single' ? [`virtioscsi${index}`, at(3, index + 1)] : ['scsihw0', at(0, 5)];
    return {
      driver: `scsi-${kind}`,
      bus: `${this.controller('virtio-scsi-pci', id, place)}.0`,
      channel: 0,
      'scsi-id': 0,
      lun: index,
    };
  }

  private controller(driver: string, id: string, place: Settings): string {
    if (!this.all.some((device) => device['id'] === id)) this.all.push({ driver, id, ...place });
    return id;
  }

  private addDisplay(vga: Properties, tablet: string | undefined): void {
    const type = vga.main('type') ?? 'std';
    const isSerial = type.startsWith('serial');
    if (isOn(tablet, !isSerial)) this.all.push({ driver: 'usb-tablet', bus: 'usb.0', port: '1' });
    if (isSerial || type === 'none') return;
    const driver = type === 'cirrus' ? 'cirrus-vga' : type === 'virtio' ? 'virtio-vga' : 'VGA';
    if (driver === 'VGA' && type !== 'std') this.replacedDisplay = type;
    this.all.push({ driver, ...(this.isQ35 ? { bus: 'pcie.0', addr: '0x1' } : at(0, 2)) });
  }

  private addSmallDevices(config: ProxmoxConfig): void {
    if (config.get('balloon').main() !== '0') this.all.push({ driver: 'virtio-balloon-pci', ...at(0, 3) });
    if (isOn(config.get('agent').main('enabled')))
      this.all.push(
        { driver: 'virtio-serial-pci', id: 'qga0', ...at(0, 8) },
        { driver: 'virtserialport', name: 'org.qemu.guest_agent.0' },
      );
    for (const port of config.numbered('serial')) {
      if (port.main() !== 'socket')
        this.differences.lost(port.key, `the host's ${port.main()} behind ${port.key}`);
      this.all.push({ driver: 'isa-serial' });
    }
    if (config.get('rng0').main('source') !== undefined)
      this.all.push({ driver: 'virtio-rng-pci', ...at(1, 29) });
    if (!config.has('watchdog')) return;
    const model = config.get('watchdog').main('model') ?? 'i6300esb';
    this.differences.changed(`the ${model} watchdog becomes an i6300esb that Falcon's guard handles`);
    this.all.push({ driver: 'i6300esb', ...at(0, 4) });
  }
}

function i440fxBoard(hasScsiBridge: boolean): Settings[] {
  const slots = [30, 31, ...(hasScsiBridge ? [5] : [])];
  return [
    ...slots.map((slot, index) => ({
      driver: 'pci-bridge',
      id: `pci.${index + 1}`,
      chassis_nr: index + 1,
      ...at(0, slot),
    })),
    { driver: 'piix3-usb-uhci', id: 'usb', bus: 'pci.0', addr: '0x1.0x2' },
  ];
}

/** The four empty root ports make `pci.0` bus 6, which Linux puts into the name of a NIC. */
export function q35Board(): Settings[] {
  const root = (addr: string): Settings => ({ bus: 'pcie.0', addr, multifunction: true });
  const usb = (id: string, slot: string, set: number): Settings[] => [
    { driver: `ich9-usb-ehci${set + 1}`, id, ...root(`${slot}.7`) },
    ...[0, 1, 2].map((n) => ({
      driver: `ich9-usb-uhci${3 * set + n + 1}`,
      ...root(`${slot}.${n}`),
      masterbus: `${id}.0`,
      firstport: 2 * n,
    })),
  ];
  return [
    ...[...usb('usb', '0x1d', 0), ...usb('usb1', '0x1a', 1)],
    { driver: 'ich9-intel-hda', bus: 'pcie.0', addr: '0x1b' },
    ...[1, 2, 3, 4].map((n) => ({
      driver: 'pcie-root-port',
      id: `port${n}`,
      port: n,
      chassis: n,
      ...root(`0x1c.${n - 1}`),
    })),
    { driver: 'i82801b11-bridge', id: 'dmi', bus: 'pcie.0', addr: '0x1e' },
    ...[1, 2, 3, 4].map((n) => ({
      driver: 'pci-bridge',
      id: `pci.${n - 1}`,
      chassis_nr: n,
      bus: 'dmi',
      addr: `0x${n}`,
    })),
  ];
}
