/**
 * Reads a libvirt domain (`virsh dumpxml`) with libvirt's own defaults, units and ordering.
 * Whatever the readers do not take or knowingly ignore is listed as dropped.
 */
import { resolve } from 'node:path';

import { imageFormats } from '../lib/file-kinds.js';
import { libvirtTpmFile } from '../lib/tpm-state.js';
import type { Differences } from './differences.js';
import { readCpuCount, readCpuModel, readMemory } from './libvirt-cpu.js';
import { readDevices } from './libvirt-devices.js';
import { type DiskOverrides, readStorage } from './libvirt-disks.js';
import { addsDriveOrNic, argumentsWithDevices } from './libvirt-losses.js';
import { refuse } from './refusal.js';
import type { SourceVm } from './source-vm.js';
import { noteSecurityLabel } from './security-label.js';
import type { XmlElement } from './xml.js';

/** They concern libvirt's own bookkeeping on the old host, and the guest cannot see them. */
const bookkeeping = ['@type', '@id', 'name', 'title', 'description', 'metadata', 'resource'];

/** Errors: IMAGE_UNUSABLE, USAGE. */
export function readDomain(domain: XmlElement, overrides: DiskOverrides, differences: Differences): SourceVm {
  if (domain.name !== 'domain') refuse(`the XML describes a <${domain.name}>, not a libvirt <domain>`);
  domain.ignore(...bookkeeping);
  for (const label of domain.children('seclabel'))
    noteSecurityLabel((name) => label.done().attribute(name), differences);
  const os = domain.child('os');
  const devices = domain.child('devices');
  const machine = readPlatform(os, devices);
  if (devices === null) refuse('the domain has no disk');
  const uuid = readUuid(domain);
  const drives = new Map([...overrides].filter(([target]) => target !== 'tpm'));
  const vm: SourceVm = {
    machine,
    memoryMiB: readMemory(domain, differences),
    cpus: readCpuCount(domain, differences),
    cpuModel: readCpuModel(domain.child('cpu'), differences),
    ...readFirmware(os, differences),
    directKernel: readKernel(os),
    uuid,
    tpm: readTpm(devices, overrides.get('tpm') ?? (uuid && libvirtTpmFile(uuid)), differences),
    rtc: readClock(domain.child('clock'), differences),
    ...readStorage(devices, os, drives, differences),
    ...readDevices(devices, differences),
    onPoweroff: readLifecycle(domain, differences),
  };
  readFeatures(domain);
  readArguments(domain, differences);
  if (vm.secureBoot) domain.child('features')?.ignore('smm');
  for (const what of domain.unread()) {
    const device = /^<(hostdev|filesystem|memory|tpm)[ >]/.exec(what)?.[1];
    if (device === undefined) differences.dropped(what);
    else differences.lost(device, what);
  }
  return vm;
}

/** Returns the machine type. Errors: IMAGE_UNUSABLE for anything but a fully virtualised PC. */
function readPlatform(os: XmlElement | null, devices: XmlElement | null): string | null {
  const type = os?.child('type');
  const emulator = /qemu-system-(\w+)$/.exec(devices?.child('emulator')?.text ?? '')?.[1];
  const architecture = type?.attribute('arch') ?? emulator ?? 'x86_64';
  if (!['x86_64', 'i686', 'i386'].includes(architecture))
    refuse(`the domain is for ${architecture}, and Falcon runs x86 guests only`);
  const kind = type?.text || 'hvm';
  if (kind !== 'hvm') refuse(`the domain's OS type is ${kind}, and Falcon runs full VMs (hvm) only`);
  return type?.attribute('machine') ?? null;
}

function readFirmware(
  os: XmlElement | null,
  differences: Differences,
): Pick<SourceVm, 'firmware' | 'uefiVariables' | 'uefiCode' | 'secureBoot'> {
  const loader = os?.child('loader')?.done();
  const chosen = os?.attribute('firmware') ?? null;
  const isUefiLoader = loader?.attribute('type') === 'pflash' || /ovmf|edk2|efi/i.test(loader?.text ?? '');
  const firmware = chosen === 'efi' || (chosen === null && isUefiLoader) ? 'uefi' : 'bios';
  const isFlash = loader?.attribute('type') === 'pflash' && (loader.attribute('format') ?? 'raw') === 'raw';
  const uefiCode = isFlash && loader.text !== '' ? resolve(loader.text) : null;
  if (loader !== undefined && loader.text !== '' && uefiCode === null)
    differences.changed(
      `firmware ${loader.text} becomes the hosts' ${firmware === 'uefi' ? 'OVMF' : 'SeaBIOS'}`,
    );
  const features = os?.child('firmware')?.done().children('feature') ?? [];
  const secure = features.some(
    (feature) => feature.attribute('name') === 'secure-boot' && feature.attribute('enabled') === 'yes',
  );
  if (chosen === 'efi' && os?.child('nvram') === null)
    differences.lost(
      'nvram',
      `UEFI variables${secure ? '' : ', and Secure Boot if it is on'}: only the XML of the running domain names them`,
    );
  const secureBoot = secure || loader?.attribute('secure') === 'yes';
  return { firmware, uefiCode, secureBoot, uefiVariables: readNvram(os, differences) };
}

function readTpm(devices: XmlElement, file: string | null, differences: Differences): SourceVm['tpm'] {
  const tpm = devices.child('tpm')?.done();
  if (tpm === undefined) return null;
  const backend = tpm.child('backend');
  const isPlain = backend?.attribute('type') === 'emulator' && backend.child('encryption') === null;
  if (isPlain && backend.attribute('version') !== '1.2')
    return {
      state: file === null ? null : { path: resolve(file), label: file, format: 'raw', companions: [] },
    };
  differences.lost(
    'tpm',
    'the TPM: a disk whose key it holds (BitLocker, Clevis) will ask for its recovery key',
  );
  return null;
}

function readNvram(os: XmlElement | null, differences: Differences): SourceVm['uefiVariables'] {
  const nvram = os?.child('nvram')?.done();
  if (nvram === undefined) return null;
  const source = nvram.child('source');
  const path = source === null ? nvram.text : (source.attribute('file') ?? source.attribute('dev') ?? '');
  if (path === '') {
    if (source !== null) differences.lost('nvram', 'UEFI variables: they are not in a file');
    return null;
  }
  const format = imageFormats.find((one) => one === nvram.attribute('format')) ?? 'raw';
  return { path: resolve(path), label: path, format, companions: [] };
}

function readKernel(os: XmlElement | null): SourceVm['directKernel'] {
  const kernel = os?.child('kernel')?.text ?? '';
  if (kernel === '') return null;
  const initrd = os?.child('initrd')?.text ?? '';
  return {
    kernel: resolve(kernel),
    initrd: initrd === '' ? null : resolve(initrd),
    append: os?.child('cmdline')?.text.replaceAll(/\s+/g, ' ') ?? '',
  };
}

/** `<hwuuid>` is what the guest sees, if there is one. libvirt skips hyphens and spaces anywhere. */
function readUuid(domain: XmlElement): string | null {
  const [own, shown] = [domain.child('uuid'), domain.child('hwuuid')];
  const text = (shown ?? own)?.text ?? '';
  if (text === '') return null;
  const digits = text.replaceAll(/[-\s]/g, '').toLowerCase();
  if (!/^[0-9a-f]{32}$/.test(digits))
    refuse(`the domain has the invalid UUID ${JSON.stringify(text.slice(0, 60))}`);
  return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

function readClock(clock: XmlElement | null, differences: Differences): SourceVm['rtc'] {
  if (clock === null) return 'utc';
  // How lost ticks are made up for is tuning, and the VM has no HPET.
  const isDefault = (timer: XmlElement): boolean =>
    ['rtc', 'pit'].includes(timer.attribute('name') ?? '') ||
    (timer.attribute('name') === 'hpet' && timer.attribute('present') === 'no');
  for (const timer of clock.select('timer', isDefault)) timer.done();
  const offset = clock.attribute('offset') ?? 'utc';
  if (offset === 'utc' || offset === 'localtime') return offset;
  const rtc = offset === 'timezone' || clock.attribute('basis') === 'localtime' ? 'localtime' : 'utc';
  clock.ignore('@timezone', '@adjustment', '@start');
  differences.changed(`clock offset ${offset} becomes ${rtc === 'utc' ? 'UTC' : "the hosts' local time"}`);
  return rtc;
}

function readLifecycle(domain: XmlElement, differences: Differences): SourceVm['onPoweroff'] {
  const action = (event: string, usual: string): string => domain.child(event)?.text || usual;
  const [reboot, crash] = [action('on_reboot', 'restart'), action('on_crash', 'destroy')];
  if (reboot !== 'restart') differences.changed(`on_reboot ${reboot} becomes restart`);
  if (crash !== 'destroy') differences.changed(`on_crash ${crash}: Falcon's guard handles a crash`);
  return action('on_poweroff', 'destroy').endsWith('restart') ? 'restart' : 'stop';
}

function readArguments(domain: XmlElement, differences: Differences): void {
  const wordsOf = (line: XmlElement): string[] =>
    line.children('arg').map((one) => one.attribute('value') ?? '');
  for (const line of domain.select('commandline', (one) => addsDriveOrNic(wordsOf(one)))) {
    line.done();
    differences.lost('args', argumentsWithDevices);
  }
}

/** Marks what every VM has, or lacks, anyway. */
function readFeatures(domain: XmlElement): void {
  const features = domain.child('features');
  features?.ignore('acpi', 'apic', 'pae');
  for (const name of ['vmport', 'smm'])
    features?.select(name, (feature) => feature.attribute('state') === 'off')[0]?.done();
  const power = domain.child('pm');
  for (const name of ['suspend-to-mem', 'suspend-to-disk'])
    power?.select(name, (state) => state.attribute('enabled') === 'no')[0]?.done();
}
