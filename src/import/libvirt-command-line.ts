/** Reads what the guest sees from the command line that libvirt makes for a domain, and lists what Falcon cannot continue. */
import { deviceObjections, machineTypePattern, sectionNames, sectionObjections } from '../lib/domain.js';
import type { DomainMachine, Section, Settings } from '../lib/domain.js';

export interface Obstacle {
  readonly what: string;
  readonly remedy: string;
}

export interface CommandLine extends Pick<DomainMachine, 'machineType' | 'devices' | Section> {
  readonly accelerator: string;
  readonly cpuModel: string;
  readonly obstacles: readonly Obstacle[];
}

export const byReboot = 'use --reboot';

/** They concern the host, or are read from the XML. */
const ignoredOptions = [
  'name S overcommit no-user-config nodefaults mon no-shutdown no-reboot sandbox msg add-fd run-with async-teardown compat',
  'chardev blockdev netdev audiodev spice vnc display k action watchdog-action boot uuid kernel initrd append',
].flatMap((line) => line.split(' '));
const ignoredObjects =
  /^(secret|iothread|thread-context|rng-(random|builtin)|memory-backend-(ram|file|memfd)|tls-creds-x509)$/;
/** Falcon has its own. */
const backends = [
  'drive',
  'netdev',
  'chardev',
  'audiodev',
  'rng',
  'iothread',
  'werror',
  'rerror',
  'ioeventfd',
  'host_mtu',
];

/** As libvirt quotes them: words of plain characters, and text between single quotes. */
export function splitWords(line: string): string[] {
  const words = line.match(/(?:'[^']*'|\\.|[^\s'\\])+/gs) ?? [];
  return words.map((word) => word.replaceAll(/'([^']*)'|\\(.)/gs, '$1$2'));
}

function without(settings: Settings, ...names: readonly string[]): Settings {
  return Object.fromEntries(Object.entries(settings).filter(([name]) => !names.includes(name)));
}

/** `a,b=1,c=2` has the head `a`. */
function parseOption(text: string): { readonly head: string; readonly settings: Settings } {
  const parts = text.split(',');
  const head = parts[0]!.includes('=') ? '' : parts.shift()!;
  const entries = parts.map((part) => /^([^=]*)=?(.*)$/s.exec(part)!.slice(1) as [string, string]);
  return { head, settings: Object.fromEntries(entries) };
}

/** null: it is in the old syntax, which only `<qemu:commandline>` brings. */
function parseJson(text: string): Settings | null {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' ? (value as Settings | null) : null;
  } catch {
    return null;
  }
}

class Reader {
  accelerator = '';
  machineType = '';
  cpuModel = 'qemu64';
  readonly sections: Record<Section, Settings> = { machine: {}, cpu: {}, topology: {}, rtc: {}, globals: {} };
  readonly devices: Settings[] = [];
  readonly obstacles: Obstacle[] = [];

  take(option: string, value: string): void {
    if (ignoredOptions.includes(option)) return;
    const { head, settings } = parseOption(value);
    switch (option) {
      case 'machine':
        this.machineType = head;
        return this.add('machine', without(settings, 'dump-guest-core', 'mem-merge', 'memory-backend'));
      case 'no-hpet':
        return this.add('machine', { hpet: 'off' });
      case 'accel':
        this.accelerator = head;
        return;
      case 'cpu':
        this.cpuModel = head;
        return this.add('cpu', settings['migratable'] === 'on' ? without(settings, 'migratable') : settings);
      case 'smp':
        // QEMU 7.2 knows no clusters on x86.
        return this.add('topology', settings['clusters'] === '1' ? without(settings, 'clusters') : settings);
      case 'rtc':
        return this.add('rtc', settings);
      case 'global':
        return this.add('globals', settings);
      case 'm':
        return 'slots' in settings ? this.refuse('memory hotplug') : undefined;
      case 'object':
        return ignoredObjects.test(String(parseJson(value)?.['qom-type']))
          ? undefined
          : this.refuse(`-object ${value}`);
      case 'device':
        return this.addDevice(value);
      default:
        return this.refuse(`-${option} ${value}`.trim());
    }
  }

  private add(section: Section, settings: Settings): void {
    this.sections[section] = { ...this.sections[section], ...settings };
  }

  private refuse(what: string): void {
    this.obstacles.push({ what: `${what} is not supported`, remedy: byReboot });
  }

  private addDevice(text: string): void {
    const given = parseJson(text);
    if (given === null) return this.refuse(`-device ${text}`);
    this.devices.push(without(given, ...backends));
  }
}

/** `unplug`: how to remove a device while the guest runs; null: it cannot be. */
export function readCommandLine(line: string, unplug: (device: Settings) => string | null): CommandLine {
  const words = splitWords(line);
  const reader = new Reader();
  for (let at = words.findIndex((word) => word.startsWith('-')); at >= 0 && at < words.length; at++) {
    const option = words[at]!.replace(/^--?/, '');
    // Only a kernel's command line may itself begin with a hyphen.
    const hasValue = option === 'append' || words[at + 1]?.startsWith('-') === false;
    reader.take(option, hasValue ? (words[++at] ?? '') : '');
  }
  const { accelerator, machineType, cpuModel, sections, devices, obstacles } = reader;
  if (!machineTypePattern.test(machineType))
    obstacles.push({ what: `the machine type ${machineType} is not one of QEMU's own`, remedy: byReboot });
  // QEMU adds one unless it is told not to, and Falcon's has none.
  if (sections.machine['hpet'] === undefined)
    obstacles.push({ what: 'an HPET is not supported', remedy: byReboot });
  for (const section of sectionNames)
    for (const why of sectionObjections(section, sections[section]))
      obstacles.push({ what: `${section}: ${why}`, remedy: byReboot });
  for (const device of devices)
    for (const why of objectionsOn(machineType, device))
      obstacles.push({
        what: `device ${device['id']} (${device['driver']}): ${why}`,
        remedy: unplug(device) ?? byReboot,
      });
  return { accelerator, machineType, cpuModel, ...sections, devices, obstacles };
}

function objectionsOn(machineType: string, device: Settings): string[] {
  const isIde = device['driver'] === 'ide-hd' && !machineType.includes('q35');
  return isIde ? ['IDE disks are not supported'] : deviceObjections(device);
}
