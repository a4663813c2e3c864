/** Describes a domain's machine as Falcon will run it, and notes what it cannot have. Nothing here changes anything. */
import { aliasOf, attributeOf, type DomainXml, type Element } from '../../adapters/libvirt/domain-xml.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { cpuHostAt } from '../../hosts/cpu-host.js';
import { Differences } from '../../import/differences.js';
import type { CommandLine } from '../../import/libvirt-command-line.js';
import { readDomain } from '../../import/libvirt.js';
import type { SourceVm } from '../../import/source-vm.js';
import { parseXml } from '../../import/xml.js';
import { isPassthrough } from '../../lib/cpu-models.js';
import {
  type DomainMachine,
  isNic,
  sectionObjections,
  type Settings,
  withoutCpuFeatures,
} from '../../lib/domain.js';
import { asFalconError } from '../../lib/errors.js';
import { tpmDisk } from '../../lib/tpm-state.js';
import { machineOf } from './domain-machine.js';
import { byReboot, type Findings } from '../create/findings.js';
import type { Hosts } from './inspect-hosts.js';

interface Processor {
  readonly accelerator: string;
  /** null: the best that the hosts share. */
  readonly cpuModel: string | null;
  readonly cpu: Settings;
}

export interface Guest extends Omit<Processor, 'cpu'> {
  readonly line: CommandLine;
  readonly machine: Omit<DomainMachine, 'name'>;
}

export interface Inspection {
  readonly domain: Domain;
  /** It has a QEMU that can be asked. */
  readonly isActive: boolean;
  readonly xml: DomainXml;
  readonly source: SourceVm;
  readonly hosts: Hosts;
  /** Falcon's; null: its own. */
  readonly qemu: string | null;
  readonly findings: Findings;
}

const agentPort = 'org.qemu.guest_agent.0';
const ownRomBytes = 256 * 1024;
const cpuProperties = [
  'family',
  'model',
  'stepping',
  'vendor',
  'model-id',
  'min-level',
  'min-xlevel',
  'min-xlevel2',
];

/** Its memory, its NICs and the order of its drives, wherever their data is. Errors: IMAGE_UNUSABLE. */
export function summaryOf(xml: DomainXml): SourceVm {
  return readDomain(parseXml(xml.withoutImages().toString(), 'the domain'), new Map(), new Differences());
}

export function hasAgent(live: DomainXml, { devices }: Guest['machine']): boolean {
  const channel = live.devices('channel').find((one) => attributeOf(one, 'target', 'name') === agentPort);
  const isConnected = channel !== undefined && attributeOf(channel, 'target', 'state') === 'connected';
  return isConnected && devices.some(({ name }) => name === agentPort);
}

export async function inspectGuest(inspection: Inspection): Promise<Guest> {
  const { domain, xml, source, findings } = inspection;
  const line = await machineOf(domain.libvirt, xml);
  for (const what of line.unsupported) findings.unsupported(what);
  const { cpu, ...processor } = await inspectProcessor(inspection, line);
  const devices: Settings[] = [];
  for (const device of line.devices)
    devices.push(
      isNic(device)
        ? await withRomSize(await withFeatures(device, inspection), inspection)
        : withDrive(device, inspection),
    );
  const { machineType, machine, topology, globals, smbios } = line;
  const rtc = { base: source.rtc, ...line.rtc };
  return {
    ...processor,
    line,
    machine: { machineType, machine, cpu, topology, rtc, globals, devices, smbios },
  };
}

function withDrive(device: Settings, { xml, source: { disks, cdroms } }: Inspection): Settings {
  if (String(device['driver']).startsWith('tpm-')) return { ...device, drive: tpmDisk.name };
  const isIt = ({ name }: { readonly name: string }): boolean => aliasOf(xml.drive(name)!) === device['id'];
  const [disk, cdrom] = [disks.findIndex(isIt), cdroms.findIndex(isIt)];
  if (disk >= 0) return { ...device, drive: `disk${disk}` };
  return cdrom < 0 ? device : { ...device, drive: `cdrom${cdrom}` };
}

async function withFeatures(device: Settings, inspection: Inspection): Promise<Settings> {
  const nic = inspection.xml.nic(String(device['mac']));
  if (nic === undefined || device['driver'] !== 'virtio-net-pci') return device;
  return (await resetsQueues(nic, inspection)) ? device : { ...device, queue_reset: false };
}

/** A running guest keeps the size of its NIC's boot ROM, and Ubuntu's are larger than Falcon's. */
async function withRomSize(device: Settings, { domain, xml, findings }: Inspection): Promise<Settings> {
  const nic = xml.nic(String(device['mac']));
  if (nic === undefined || findings.reboots) return device;
  // QEMU has the property since 6.0. It is 2^32 - 1 without a ROM.
  const romsize = Number(await propertyOf(domain, nic, 'romsize'));
  return romsize > ownRomBytes && romsize < 2 ** 32 - 1 ? { ...device, romsize } : device;
}

/** null: the domain's QEMU has no such property. */
async function propertyOf(domain: Domain, device: Element, property: string): Promise<unknown> {
  const path = `/machine/peripheral/${attributeOf(device, 'alias', 'name')}`;
  try {
    return await domain.execute('qom-get', { path, property });
  } catch (error) {
    if (asFalconError(error).code === 'QMP_FAILED') return null;
    throw error;
  }
}

/** vhost-net withholds that feature. A guest that gained it in a reboot under Falcon could not go back. */
async function resetsQueues(nic: Element, { domain, xml, findings }: Inspection): Promise<boolean> {
  if (findings.reboots)
    return xml.root.getAttribute('type') !== 'kvm' || attributeOf(nic, 'driver', 'name') === 'qemu';
  // QEMU has it since 7.2.
  return (await propertyOf(domain, nic, 'queue_reset')) === true;
}

async function inspectProcessor(inspection: Inspection, line: CommandLine): Promise<Processor> {
  const { hosts, findings, isActive } = inspection;
  const { accelerator } = line;
  if (accelerator === 'kvm' && !hosts.kvm) {
    findings.unsupported(
      "<domain type='kvm'> on a host without KVM",
      'an emulated machine',
      'choose other hosts',
    );
    return { accelerator: 'tcg', cpuModel: null, cpu: {} };
  }
  if (isPassthrough(line.cpuModel) && !isActive) {
    findings.differences.changed("the <cpu> of the domain's host becomes the best model that all hosts have");
    return { accelerator, cpuModel: null, cpu: withoutCpuFeatures(line).cpu };
  }
  const { cpuModel, cpu } = isPassthrough(line.cpuModel) ? await expandCpu(inspection, line) : line;
  if (accelerator === 'kvm' && !findings.reboots) await inspectFeatures(inspection, cpu);
  return { accelerator, cpuModel, cpu };
}

/** `host` and `max` mean another vCPU on each host, and QEMU does not compare them when it loads a guest. */
async function expandCpu(
  { domain, findings }: Inspection,
  line: CommandLine,
): Promise<Pick<CommandLine, 'cpuModel' | 'cpu'>> {
  const { cpuModel } = line;
  // QEMU applies the features of -cpu to the expansion too.
  const expand = async (type: string): Promise<Settings> => {
    const answer = await domain.execute('query-cpu-model-expansion', { type, model: { name: cpuModel } });
    return (answer as { readonly model: { readonly props: Settings } }).model.props;
  };
  const [features, all] = [await expand('static'), await expand('full')];
  const [first] = (await domain.execute('query-cpus-fast')) as readonly { readonly 'qom-path': string }[];
  const enabled = [...Object.keys(features), 'pmu', 'lmce'].filter((name) => all[name] === true);
  const refused = enabled.filter((name) => sectionObjections('cpu', { [name]: 'on' }).length > 0);
  for (const name of refused) findings.unsupported(`the feature ${name} of <cpu>`);
  const cpu: Settings = {
    ...Object.fromEntries(enabled.filter((name) => !refused.includes(name)).map((name) => [name, 'on'])),
    ...Object.fromEntries(cpuProperties.map((name) => [name, String(all[name]).replaceAll(',', ' ')])),
    'phys-bits': Number(
      await domain.execute('qom-get', { path: first?.['qom-path'], property: 'phys-bits' }),
    ),
  };
  // The expansion has CPUID's features alone.
  return { cpuModel: 'base', cpu: { ...cpu, ...withoutCpuFeatures(line).cpu } };
}

async function inspectFeatures(
  { qemu, hosts, findings: { obstacles } }: Inspection,
  cpu: Settings,
): Promise<void> {
  // Hosts do not list the details of VMX, and these two are no features.
  const wanted = Object.keys(cpu).filter((name) => cpu[name] === 'on' && !/^(vmx-|pmu$|lmce$)/.test(name));
  const offers = await Promise.all(hosts.guests.map((ssh) => cpuHostAt(ssh).offer(qemu)));
  // libvirt and QEMU have other names for some. The domain's own host has all that count.
  const known = wanted.filter((name) => offers.some((offer) => offer?.features.includes(name)));
  for (const [index, offer] of offers.entries()) {
    const lacking = known.filter((name) => offer?.features.includes(name) !== true);
    if (lacking.length > 0)
      obstacles.push({
        what: `${hosts.guests[index]} lacks the guest's CPU features ${lacking.join(', ')}`,
        remedy: byReboot,
      });
  }
}
