/** Creating a cluster for a VM of Proxmox VE, which keeps its machine. */
import { basename } from 'node:path';

import { bridgesHere } from '../../adapters/host/bridge.js';
import { surveyHost } from '../../hosts/delivery.js';
import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { decodeText, readSmallFile } from '../../import/document.js';
import type { CommandLine } from '../../import/libvirt-command-line.js';
import { readShowcmd } from '../../import/proxmox-command-line.js';
import { ProxmoxConfig } from '../../import/proxmox-config.js';
import { readFiltering } from '../../import/proxmox-firewall.js';
import { type ProxmoxVm, readProxmox } from '../../import/proxmox.js';
import { ProxmoxVolumes } from '../../import/proxmox-volumes.js';
import { refuse } from '../../import/refusal.js';
import type { DiskFile } from '../../import/source-vm.js';
import type { Bridge } from '../../lib/bridge-port.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { says } from '../../lib/processes.js';
import type { Output } from '../output.js';
import type { ClusterSpec } from './create.js';
import { type Flash, noFlash, ownFlash, readStart, readTpmImage } from './firmware.js';
import { foreignVm } from './foreign-vm.js';
import { variableStoreBytes } from './import-boot.js';
import { checkDisks, type ImportParams } from './import.js';
import { makeVm, type Medium, mediumOf, mediumWith, type VmPlan } from './new-vm.js';

/** The size of a cloud-init drive, which may be a block device or a qcow2 image. */
const seedBytes = 4 * mebibyte;

export interface ProxmoxSource {
  /** The VM's id on this host, or a file with its configuration. */
  readonly vm: string;
  /** A file with the output of `qm showcmd`; null: qm is asked, if the VM is one of this host. */
  readonly showcmd: string | null;
}

const configurations = '/etc/pve/qemu-server';

/** Errors: as importVm. */
export async function importProxmox(
  directory: string,
  source: ProxmoxSource,
  params: ImportParams,
  output: Output,
): Promise<void> {
  const { images, libvirt, format, firmware, machine, diskBus, nicModel, mac, tpm, diskFiles } = params;
  if (
    images.length > 0 ||
    tpm ||
    [libvirt, format, firmware, machine, diskBus, nicModel, mac].some((one) => one !== null)
  )
    throw new FalconError(
      'USAGE',
      '--proxmox gives the disks and the devices; change them in a copy of the configuration',
    );
  const path = /^\d+$/.test(source.vm) ? `${configurations}/${source.vm}.conf` : source.vm;
  const config = openConfig(path, params.review.check);
  for (const key of diskFiles.keys())
    if (!config.has(key)) throw new FalconError('USAGE', `--disk-file: the VM has no ${JSON.stringify(key)}`);
  const differences = new Differences();
  const surroundings = {
    line: commandLineOf(source, differences),
    bridges: await bridgesOf(params.cluster),
    filtering: readFiltering(path, config),
  };
  using volumes = new ProxmoxVolumes(diskFiles);
  const vm = readProxmox(config, volumes.find, differences, surroundings);
  const spec = withBridges(params.cluster, vm, differences);
  const plan = (context: ImportContext): Promise<VmPlan> => planVm(vm, params, context);
  await makeVm(directory, spec, plan, output, { review: params.review, differences });
}

/** Errors: USAGE, IMAGE_UNUSABLE. */
function openConfig(path: string, mayRun: boolean): ProxmoxConfig {
  const text = readText(path);
  const id = basename(path, '.conf');
  if (!mayRun && /^\d+$/.test(id) && says('qm', 'status', id)?.includes('running') === true)
    refuse(`VM ${id} is running; shut it down with qm shutdown ${id}`);
  return new ProxmoxConfig(text, path);
}

function readText(path: string): string {
  return decodeText(readSmallFile(path) ?? refuse(`${path} is too large for the configuration of a VM`));
}

/** null: there is none. A file outside of /etc/pve may be an edited copy, which qm knows nothing of. */
function commandLineOf({ vm, showcmd }: ProxmoxSource, differences: Differences): CommandLine | null {
  if (showcmd !== null) return readShowcmd(readText(showcmd));
  const id = /^(?:\/etc\/pve\/.*\/(\d+)\.conf|(\d+))$/.exec(vm)?.slice(1).join('');
  if (id === undefined) return null;
  const text = says('qm', 'showcmd', id) || null;
  if (text === null) differences.warning(`qm showcmd ${id} fails, so Proxmox VE's defaults are assumed`);
  return text === null ? null : readShowcmd(text);
}

/** Those that the VM will be on. Errors: HOST_UNREACHABLE, VERSION_MISMATCH. */
async function bridgesOf({ machines: [first] }: ClusterSpec): Promise<readonly Bridge[]> {
  return first === undefined ? bridgesHere() : (await surveyHost(first.split('=')[0]!)).networks;
}

/** Errors: USAGE. */
function withBridges(spec: ClusterSpec, { ports }: ProxmoxVm, differences: Differences): ClusterSpec {
  if (spec.machines.length > 0 && spec.bridges.length === 0) {
    if (ports.includes(null))
      throw new FalconError('USAGE', 'a NIC of the VM has no bridge; name one for each with --bridge');
    return { ...spec, bridges: ports.filter((port) => port !== null) };
  }
  for (const [index, port] of ports.entries())
    if (port !== spec.bridges[index])
      differences.changed(
        `NIC ${index + 1} was on ${port ?? 'no bridge'}; it joins ${spec.bridges[index] ?? "the VM's network"}`,
      );
  return spec;
}

async function planVm(vm: ProxmoxVm, params: ImportParams, context: ImportContext): Promise<VmPlan> {
  const source = {
    ...vm.source,
    memoryMiB: params.memoryMiB ?? vm.source.memoryMiB,
    cpus: params.cpus ?? vm.source.cpus,
  };
  const images = await checkDisks(source, true, context);
  const tpm = source.tpm?.state == null ? [] : [await readTpmImage(source.tpm.state, context)];
  const flash = await readFlash(vm, context);
  const media: (Medium | null)[] = [];
  for (const file of vm.media) media.push(file && (await readMedium(file, context)));
  const cdroms = media.map(
    (medium, index) => ({ name: `cdrom${index}`, bus: 'sata', image: medium?.digest ?? null }) as const,
  );
  const sizesMiB = images.map(({ bytes }) => Math.ceil(bytes / mebibyte));
  return {
    vm: {
      ...params.vm,
      ...foreignVm(source, vm.machine, sizesMiB, { cdroms, ...flash.hardware }),
      panicDevice: false,
    },
    contents: () => Promise.resolve([...images, ...tpm]),
    images,
    media: [...media.filter((medium) => medium !== null), ...flash.media],
    importedCpu: source.cpuModel,
  };
}

/** An EFI disk may be larger than its content. */
async function readFlash({ source, hasSmallFlash }: ProxmoxVm, context: ImportContext): Promise<Flash> {
  const { firmware, uefiVariables: disk } = source;
  if (firmware !== 'uefi') return noFlash;
  if (disk === null) return ownFlash(source, null, context);
  const bytes = variableStoreBytes[hasSmallFlash ? 'small' : 'current'];
  const content = await readStart(disk, bytes, context);
  if (content.length < bytes)
    refuse(`${disk.label} has ${content.length} bytes, and its efitype needs ${bytes}`);
  return ownFlash(source, await mediumWith(content, disk.label, context), context);
}

async function readMedium(file: DiskFile, context: ImportContext): Promise<Medium> {
  if (!/-cloudinit(\.\w+)?$/.test(file.path)) return mediumOf(file, context);
  return mediumWith(await readStart(file, seedBytes, context), file.label, context);
}
