/** Reads what the guest sees from the command line that libvirt makes for a domain, and lists what Falcon cannot continue. */
import {
  deviceObjections,
  type DomainMachine,
  type Section,
  sectionObjections,
  type Settings,
  smbiosObjections,
  typedSetting,
} from '../lib/domain.js';

/** Without what Falcon does not support. */
export interface CommandLine extends Pick<DomainMachine, 'machineType' | 'devices' | Section> {
  readonly accelerator: string;
  readonly cpuModel: string;
  readonly smbios: readonly Settings[];
  /** The files of the UEFI firmware and of its variables, as far as they are raw. */
  readonly flash: readonly string[];
  readonly secureBoot: boolean;
  /** What was left out, by its place in the domain's XML. */
  readonly unsupported: readonly string[];
}

/** The elements from which libvirt makes these sections and options. */
const origins: Readonly<Record<string, string>> = {
  ...{ machine: '<features>', globals: '<features>', cpu: '<cpu>', topology: '<vcpu>', rtc: '<clock>' },
  ...{ bios: '<loader>', acpitable: '<acpi>', fw_cfg: '<sysinfo>', numa: '<numa>', m: '<maxMemory>' },
  ...{ hyperv: '<hyperv>', smbios: '<sysinfo>' },
};

/** They concern the host, or are read from the XML. */
const ignoredOptions = [
  'name S overcommit no-user-config nodefaults mon no-shutdown no-reboot sandbox msg add-fd run-with async-teardown compat realtime',
  'chardev tpmdev netdev audiodev spice vnc display k action watchdog-action boot uuid kernel initrd append',
].flatMap((line) => line.split(' '));
const ignoredObjects =
  /^(secret|iothread|thread-context|rng-(random|builtin)|memory-backend-(ram|file|memfd)|tls-creds-x509)$/;
/** Falcon has its own. */
const backends = [
  'drive',
  'netdev',
  'chardev',
  'tpmdev',
  'audiodev',
  'rng',
  'iothread',
  'werror',
  'rerror',
  'ioeventfd',
];

/** As libvirt quotes them: words of plain characters, and text between single quotes. */
export function splitWords(line: string): string[] {
  const words = line.match(/(?:'[^']*'|\\.|[^\s'\\])+/gs) ?? [];
  return words.map((word) => word.replaceAll(/'([^']*)'|\\(.)/gs, '$1$2'));
}

function without(settings: Settings, ...names: readonly string[]): Settings {
  return Object.fromEntries(Object.entries(settings).filter(([name]) => !names.includes(name)));
}

export type Entry = [name: string, value: string];

/** `a,b=1,c=2` has the head `a`. Two commas stand for one. */
export function parseOption(text: string): { readonly head: string; readonly entries: Entry[] } {
  const parts = (text.match(/(?:,,|[^,])+/g) ?? ['']).map((part) => part.replaceAll(',,', ','));
  const head = parts[0]!.includes('=') ? '' : parts.shift()!;
  return { head, entries: parts.map((part) => /^([^=]*)=?(.*)$/s.exec(part)!.slice(1) as Entry) };
}

/** From `-device DRIVER,NAME=VALUE`, with the types that the same device has in JSON. */
export function deviceOf(driver: string, entries: readonly Entry[]): Settings {
  const settings = entries.map(([name, text]) => [name, typedSetting(driver, name, text)] as const);
  return { driver, ...Object.fromEntries(settings) };
}

/** null: it is in the `NAME=VALUE` syntax. */
function parseJson(text: string): Settings | null {
  try {
    // A number would lose some of its 64 bits.
    const value: unknown = JSON.parse(text.replace(/"wwn":(\d+)/, '"wwn":"$1"'));
    return typeof value === 'object' ? (value as Settings | null) : null;
  } catch {
    return null;
  }
}

/** The element that a device comes from, and the settings that only the element has right; null: it is not known. */
type OriginOf = (device: Settings) => { readonly name: string; readonly settings: Settings } | null;

class Reader {
  accelerator = '';
  machineType = '';
  cpuModel = 'qemu64';
  readonly sections: Record<Section, Settings> = {
    machine: { hpet: 'on' },
    cpu: {},
    topology: {},
    rtc: {},
    globals: {},
  };
  readonly devices: Settings[] = [];
  secureBoot = false;
  readonly smbios: Settings[] = [];
  readonly flash: string[] = [];
  readonly unsupported: string[] = [];
  /** Of the first device. libvirt writes JSON only for QEMU 7.0 and later; beside that, `NAME=VALUE` is from `<qemu:commandline>`. */
  private writesJson: boolean | undefined;
  private readonly originOf: OriginOf;
  private readonly places: Readonly<Record<string, string>>;

  constructor(originOf: OriginOf, places: Readonly<Record<string, string>>) {
    this.originOf = originOf;
    this.places = places;
  }

  take(option: string, value: string): void {
    if (ignoredOptions.includes(option)) return;
    const { head, entries } = parseOption(value);
    const settings = Object.fromEntries(entries);
    switch (option) {
      case 'machine':
        this.machineType = head || this.machineType;
        this.accelerator = settings['accel'] ?? this.accelerator;
        return this.add(
          'machine',
          without(settings, 'accel', 'dump-guest-core', 'mem-merge', 'memory-backend', 'pflash0', 'pflash1'),
        );
      case 'no-hpet':
        return this.add('machine', { hpet: 'off' });
      case 'no-acpi':
        return this.add('machine', { acpi: 'off' });
      case 'accel':
        this.accelerator = head;
        return;
      case 'cpu':
        this.cpuModel = head;
        return this.add(
          'cpu',
          without(settings, 'host-cache-info', settings['migratable'] === 'on' ? 'migratable' : ''),
        );
      case 'smp':
        // QEMU 7.2 knows no clusters on x86.
        return this.add('topology', settings['clusters'] === '1' ? without(settings, 'clusters') : settings);
      case 'rtc':
        return this.add('rtc', settings);
      case 'global':
        if (value !== 'driver=cfi.pflash01,property=secure,value=on') return this.add('globals', settings);
        this.secureBoot = true;
        return;
      case 'smbios':
        return this.addSmbios(entries);
      case 'blockdev':
        return this.addFlash(parseJson(value) ?? {});
      case 'm':
        return 'slots' in settings ? this.refuse(option, value) : undefined;
      case 'object':
        return ignoredObjects.test(String(parseJson(value)?.['qom-type'] ?? head))
          ? undefined
          : this.refuse(option, value);
      case 'device':
        return this.addDevice(value);
      default:
        return this.refuse(option, value);
    }
  }

  private add(section: Section, settings: Settings): void {
    const kept = this.keep(settings, this.placeOf(section), (one) => sectionObjections(section, one));
    this.sections[section] = { ...this.sections[section], ...kept };
  }

  private keep(settings: Settings, origin: string, objectionsTo: (one: Settings) => string[]): Settings {
    const refused = Object.entries(settings).filter(
      ([name, value]) => objectionsTo({ [name]: value }).length > 0,
    );
    for (const [name, value] of refused)
      this.unsupported.push(
        `${name}=${value} of ${name.startsWith('hv-') ? this.placeOf('hyperv') : origin}`,
      );
    return without(settings, ...refused.map(([name]) => name));
  }

  private refuse(option: string, value: string): void {
    const text = `QEMU's option -${option} ${value}`.trim();
    this.unsupported.push(Object.hasOwn(this.places, option) ? `${this.places[option]} (${text})` : text);
  }

  private placeOf(part: string): string {
    return this.places[part] ?? part;
  }

  /** OEM strings all have the same name. */
  private addSmbios(entries: readonly Entry[]): void {
    const strings = entries.filter(([name]) => name === 'value').map(([, value]) => ({ type: '11', value }));
    for (const table of strings.length > 0 ? strings : [Object.fromEntries(entries)]) {
      const kept = this.keep(table, this.placeOf('smbios'), smbiosObjections);
      if ('type' in kept) this.smbios.push(kept);
    }
  }

  /** The node of a file comes before that of its format. */
  private addFlash({ 'node-name': node, driver, filename }: Settings): void {
    if (!String(node).startsWith('libvirt-pflash')) return;
    if (driver === 'file') this.flash.push(String(filename));
    else if (driver !== 'raw') this.flash.pop();
  }

  private addDevice(text: string): void {
    const json = parseJson(text);
    this.writesJson ??= json !== null;
    if (json === null && this.writesJson) return this.refuse('device', text);
    const { head, entries } = parseOption(text);
    const given = json ?? deviceOf(head, entries);
    const driver = String(given['driver']);
    const origin = this.originOf(given);
    // Falcon could not give it a back end.
    if (json === null && origin === null && ('drive' in given || 'netdev' in given))
      return this.refuse('device', text);
    const { name, settings } = origin ?? { name: `QEMU's device ${driver}`, settings: {} };
    if (deviceObjections({ driver }).length > 0) this.unsupported.push(name);
    else
      this.devices.push(
        this.keep(without({ ...given, ...settings }, ...backends), name, (one) =>
          deviceObjections({ driver, ...one }),
        ),
      );
  }
}

/** The options of a command line, without their hyphens. One without a value has the empty one. */
export function optionsOfLine(line: string): Entry[] {
  const words = splitWords(line);
  const options: Entry[] = [];
  for (let at = words.findIndex((word) => word.startsWith('-')); at >= 0 && at < words.length; at++) {
    const option = words[at]!.replace(/^--?/, '');
    // Only a kernel's command line may itself begin with a hyphen.
    const hasValue = option === 'append' || words[at + 1]?.startsWith('-') === false;
    options.push([option, hasValue ? (words[++at] ?? '') : '']);
  }
  return options;
}

export function readCommandLine(line: string, originOf: OriginOf = () => null): CommandLine {
  return readOptions(optionsOfLine(line), originOf, origins);
}

/** `options`: in libvirt's spelling. `places`: what to call the sections and options in `unsupported`. */
export function readOptions(
  options: readonly Entry[],
  originOf: OriginOf,
  places: Readonly<Record<string, string>>,
): CommandLine {
  const reader = new Reader(originOf, places);
  for (const [option, value] of options) reader.take(option, value);
  const { accelerator, machineType, cpuModel, sections, devices, smbios, flash, secureBoot, unsupported } =
    reader;
  return { accelerator, machineType, cpuModel, ...sections, devices, smbios, flash, secureBoot, unsupported };
}
