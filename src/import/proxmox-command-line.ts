/** Reads the output of `qm showcmd`. It is put into libvirt's spelling, and the reader of `falcon protect` reports all that it does not know. */
import type { Settings } from '../lib/domain.js';
import {
  type CommandLine,
  deviceOf,
  type Entry,
  optionsOfLine,
  parseOption,
  readOptions,
} from './libvirt-command-line.js';
import { refuse } from './refusal.js';

/** They concern the host, or the configuration has the same. */
const ignoredOptions = ['id', 'pidfile', 'daemonize', 'iscsi', 'drive', 'nographic'];
const ignoredObjects = /^(throttle-group|monitor-qmp)$/;
/** The configuration's own lines determine what becomes of these. */
const ignoredDevices = /^(vfio-pci|usb-host|vhost-user-fs-pci|vmgenid|.*-x86_64-cpu)$/;
/** The buses of the board in Proxmox VE's file for q35, as q35Board names them. */
const boardBuses: Readonly<Record<string, string>> = { 'ehci.0': 'usb.0', 'ehci-2.0': 'usb1.0' };

/** Errors: IMAGE_UNUSABLE. */
export function readShowcmd(text: string): CommandLine {
  const options = optionsOfLine(text.replaceAll(/\\\r?\n/g, ' ')).flatMap(translate);
  const originOf = ({ id, driver }: Settings): { name: string; settings: Settings } => ({
    name: id === undefined ? `the device ${driver}` : `the device ${id} (${driver})`,
    settings: {},
  });
  const line = readOptions(options, originOf, {
    machine: 'the machine',
    cpu: 'the CPU',
    hyperv: 'the CPU',
    globals: "QEMU's option -global",
  });
  if (line.machineType === '') refuse('the output of qm showcmd has no -machine');
  return line;
}

function translate([option, value]: Entry): Entry[] {
  if (ignoredOptions.includes(option)) return [];
  if (option === 'vga' && value === 'none') return [];
  if (option === 'readconfig' && /\/pve-q35(-4\.0)?\.cfg$/.test(value)) return [];
  const { head, entries } = parseOption(value);
  const without = (...names: string[]): Entry[] => entries.filter(([name]) => !names.includes(name));
  const type = entries.find(([name]) => name === 'type')?.[1];
  switch (option) {
    case 'machine':
      return [[option, join(type ?? head, without('type', 'accel'))]];
    case 'smp':
      return [[option, join(head, without('maxcpus'))]];
    case 'cpu':
      return [[option, join(head, without('enforce').flatMap(cpuFeature))]];
    case 'smbios':
      // The UUID has an option of its own.
      return without('type', 'uuid').length === 0 ? [] : [[option, join(head, without('uuid'))]];
    case 'object':
      return translateObject(value, head);
    case 'device':
      return value.startsWith('{') ? [[option, value]] : translateDevice(head, without('x-speed', 'x-width'));
    default:
      return [[option, value]];
  }
}

function join(head: string, entries: readonly Entry[]): string {
  const settings = entries.map(([name, value]) => `${name}=${value.replaceAll(',', ',,')}`);
  return [...(head === '' ? [] : [head]), ...settings].join(',');
}

/** From `+aes`, `-pcid` or `hv_relaxed`. Neither series of QEMU has the CET features, which Proxmox VE turns off. */
function cpuFeature([given, value]: Entry): Entry[] {
  const name = given.replace(/^[+-]/, '').replaceAll('_', '-');
  if (given.startsWith('-')) return name.startsWith('cet-') ? [] : [[name, 'off']];
  return [[name, value === '' ? 'on' : value]];
}

function translateObject(value: string, head: string): Entry[] {
  const type = value.startsWith('{') ? (/"qom-type":"([^"]*)"/.exec(value)?.[1] ?? '') : head;
  return ignoredObjects.test(type) ? [] : [['object', JSON.stringify({ 'qom-type': type })]];
}

function translateDevice(head: string, entries: readonly Entry[]): Entry[] {
  if (ignoredDevices.test(head)) return [];
  const driver = head === 'virtio-serial' ? 'virtio-serial-pci' : head;
  const settings = entries.map(([name, text]): Entry => [
    name,
    name === 'bus' ? (boardBuses[text] ?? text) : text,
  ]);
  return [['device', JSON.stringify(deviceOf(driver, settings))]];
}
