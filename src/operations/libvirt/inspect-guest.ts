/** Describes a running domain as a Falcon VM that can continue it, and lists what prevents that. Nothing here changes anything. */
import { existsSync } from 'node:fs';

import { attributeOf, childrenOf } from '../../adapters/libvirt/domain-xml.js';
import type { DomainXml, Element } from '../../adapters/libvirt/domain-xml.js';
import { findDisks } from '../../adapters/libvirt/mirrors.js';
import type { DomainDisk } from '../../adapters/libvirt/mirrors.js';
import type { Domain } from '../../adapters/libvirt/virsh.js';
import { binaryOf } from '../../adapters/qemu/guest-files.js';
import type { DiskConfig } from '../../api/vm-config.js';
import { cpuHostAt } from '../../hosts/cpu-host.js';
import { byReboot, readCommandLine } from '../../import/libvirt-command-line.js';
import type { CommandLine, Obstacle } from '../../import/libvirt-command-line.js';
import type { SourceVm } from '../../import/source-vm.js';
import { bounds } from '../../lib/bounds.js';
import { isPassthrough } from '../../lib/cpu-models.js';
import { diskBuses, mebibyte } from '../../lib/disks.js';
import { sectionObjections } from '../../lib/domain.js';
import type { Settings } from '../../lib/domain.js';
import { says } from '../../lib/processes.js';
import { quoted } from '../../lib/shell.js';
import type { Hosts } from './inspect-hosts.js';

export interface RunningGuest extends Omit<CommandLine, 'obstacles'> {
  readonly disks: readonly (DiskConfig & { readonly source: DomainDisk })[];
  readonly hasAgent: boolean;
}

export interface Inspection {
  readonly domain: Domain;
  readonly name: string;
  readonly xml: DomainXml;
  readonly source: SourceVm;
  readonly hosts: Hosts;
  /** Falcon's; null: its own. */
  readonly qemu: string | null;
  readonly obstacles: Obstacle[];
}

const unpluggable = /^(usb-(redir|host|storage|kbd|mouse)|vfio-pci|vhost-vsock-pci|vhost-user-fs-pci)$/;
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

export async function inspectGuest(inspection: Inspection): Promise<RunningGuest> {
  const { domain, xml, obstacles } = inspection;
  const text = await domain.libvirt.commandLine(xml.withoutNetworks().toString());
  const line = readCommandLine(text, (device) => unplugCommand(inspection, device));
  obstacles.push(...line.obstacles);
  obstacles.push(...obstaclesInXml(inspection).map((what) => ({ what, remedy: byReboot })));
  const cpu = isPassthrough(line.cpuModel) ? await expandCpu(domain, line, obstacles) : line;
  await inspectQemus(inspection, { ...line, ...cpu });
  const channels = xml.devices('channel').flatMap((channel) => childrenOf(channel, 'target'));
  return {
    ...line,
    ...{ cpuModel: cpu.cpuModel, cpu: cpu.cpu },
    devices: line.devices.map((device) => withDrive(device, inspection)),
    disks: await inspectDisks(inspection),
    hasAgent: channels.some(
      (one) =>
        one.getAttribute('name') === 'org.qemu.guest_agent.0' && one.getAttribute('state') === 'connected',
    ),
  };
}

function obstaclesInXml({ xml, source }: Inspection): string[] {
  const nics = xml.devices('interface');
  const isMultiQueue = (nic: Element): boolean => Number(attributeOf(nic, 'driver', 'queues') ?? 1) > 1;
  const missing = source.cdroms.filter(({ path }) => path !== null && !existsSync(path));
  return [
    ...(source.firmware === 'uefi' ? ['UEFI is not supported'] : []),
    ...(source.directKernel?.initrd === null ? ['a kernel without an initrd is not supported'] : []),
    ...(nics.length < 1 || nics.length > bounds.guestCardsMax
      ? [`it needs 1 to ${bounds.guestCardsMax} NICs`]
      : []),
    ...(nics.some(isMultiQueue) ? ['NICs with several queues are not supported'] : []),
    ...(source.cdroms.length > bounds.guestCdromsMax
      ? [`it has more than ${bounds.guestCdromsMax} CD-ROM drives`]
      : []),
    ...missing.map(({ name }) => `the medium in ${name} is gone`),
    ...(source.disks.length < xml.disks.length ? ['a disk is neither a file nor a block device'] : []),
    ...(xml.disks.some((disk) => childrenOf(disk, 'readonly').length > 0)
      ? ['read-only disks are not supported']
      : []),
  ];
}

/** A command line numbers USB redirections anew, and so differs from the running domain once one is unplugged. */
function unplugCommand({ xml, name }: Inspection, { driver, id }: Settings): string | null {
  if (!unpluggable.test(String(driver))) return null;
  const redirection = xml.devices('redirdev')[Number(/^redir(\d+)$/.exec(String(id))?.[1])];
  const alias = (redirection && attributeOf(redirection, 'alias', 'name')) ?? String(id);
  return `virsh detach-device-alias ${quoted(name)} ${quoted(alias)} --live`;
}

function aliasOf({ xml }: Inspection, target: string): string {
  const drive = xml.devices('disk').find((disk) => attributeOf(disk, 'target', 'dev') === target);
  return (drive && attributeOf(drive, 'alias', 'name')) ?? '';
}

function withDrive(device: Settings, inspection: Inspection): Settings {
  const { disks, cdroms } = inspection.source;
  const isIt = ({ name }: { readonly name: string }): boolean => aliasOf(inspection, name) === device['id'];
  const [disk, cdrom] = [disks.findIndex(isIt), cdroms.findIndex(isIt)];
  if (disk >= 0) return { ...device, drive: `disk${disk}` };
  return cdrom < 0 ? device : { ...device, drive: `cdrom${cdrom}` };
}

async function inspectDisks(inspection: Inspection): Promise<RunningGuest['disks']> {
  const { domain, name, source, obstacles } = inspection;
  const diskOf = await findDisks(domain);
  return source.disks.flatMap((disk, index) => {
    const found = diskOf(aliasOf(inspection, disk.name));
    if (found === undefined) {
      obstacles.push({ what: `QEMU does not list the disk ${disk.name}`, remedy: byReboot });
      return [];
    }
    const sizeMiB = Math.ceil(found.bytes / mebibyte);
    if (found.bytes % mebibyte !== 0)
      obstacles.push({
        what: `the size of the disk ${disk.name} is not a whole number of MiB`,
        remedy: `virsh blockresize ${quoted(name)} ${disk.name} ${sizeMiB}MiB`,
      });
    const bus = diskBuses.find((one) => one === disk.bus) ?? 'sata';
    const serial = disk.serial?.slice(0, bounds.diskSerialMaxChars) || undefined;
    return [{ name: `disk${index}`, sizeMiB, bus, serial, source: found }];
  });
}

/** `host` and `max` mean another vCPU on each host, and QEMU does not compare them when it loads a guest. */
async function expandCpu(
  domain: Domain,
  { cpuModel, cpu: given }: CommandLine,
  obstacles: Obstacle[],
): Promise<Pick<CommandLine, 'cpuModel' | 'cpu'>> {
  // QEMU applies the features of -cpu to the expansion too.
  const expand = async (type: string): Promise<Settings> => {
    const answer = await domain.execute('query-cpu-model-expansion', { type, model: { name: cpuModel } });
    return (answer as { readonly model: { readonly props: Settings } }).model.props;
  };
  const [features, all] = [await expand('static'), await expand('full')];
  const [first] = (await domain.execute('query-cpus-fast')) as readonly { readonly 'qom-path': string }[];
  const enabled = [...Object.keys(features), 'pmu', 'lmce'].filter((name) => all[name] === true);
  const cpu: Settings = {
    ...Object.fromEntries(enabled.map((name) => [name, 'on'])),
    ...Object.fromEntries(cpuProperties.map((name) => [name, String(all[name]).replaceAll(',', ' ')])),
    'phys-bits': Number(
      await domain.execute('qom-get', { path: first?.['qom-path'], property: 'phys-bits' }),
    ),
  };
  for (const why of sectionObjections('cpu', cpu)) obstacles.push({ what: `cpu: ${why}`, remedy: byReboot });
  // The expansion has CPUID's features alone: no enlightenments, and not whether KVM is hidden.
  const others = Object.entries(given).filter(([name]) => /^(hv-|kvm$)/.test(name));
  return { cpuModel: 'base', cpu: { ...cpu, ...Object.fromEntries(others) } };
}

async function inspectQemus(
  { qemu, hosts, obstacles }: Inspection,
  { machineType, accelerator, cpu }: CommandLine,
): Promise<void> {
  const types = says(binaryOf({ qemu }, true), '-machine', 'help')?.split(/\s+/) ?? [];
  if (!types.includes(machineType))
    obstacles.push({ what: `Falcon's QEMU does not have the machine type ${machineType}`, remedy: byReboot });
  if (accelerator !== 'kvm') return;
  if (!hosts.kvm) obstacles.push({ what: 'a host cannot run KVM guests', remedy: 'choose other hosts' });
  // Hosts do not list the details of VMX, and these two are no features.
  const wanted = Object.keys(cpu).filter((name) => cpu[name] === 'on' && !/^(vmx-|pmu$|lmce$)/.test(name));
  const offers = await Promise.all(hosts.kvm ? hosts.guests.map((ssh) => cpuHostAt(ssh).offer(qemu)) : []);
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
