/** Creating a cluster for a VM of Proxmox VE, which keeps its machine. */
import { existsSync } from 'node:fs';
import { basename, extname, resolve } from 'node:path';

import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { decodeText, readSmallFile } from '../../import/document.js';
import type { DiskOverrides } from '../../import/libvirt-disks.js';
import { ProxmoxConfig } from '../../import/proxmox-config.js';
import { readProxmox } from '../../import/proxmox.js';
import type { FindVolume, ProxmoxVm } from '../../import/proxmox.js';
import { peekImage } from '../../import/qemu-image.js';
import { refuse } from '../../import/refusal.js';
import type { DiskFile } from '../../import/source-vm.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { imageFormats } from '../../lib/file-kinds.js';
import { says } from '../../lib/processes.js';
import type { Output } from '../output.js';
import type { ClusterSpec } from './create.js';
import { noFlash, ownFlash, readStart, readTpmImage } from './firmware.js';
import type { Flash } from './firmware.js';
import { foreignVm } from './foreign-vm.js';
import { variableStoreBytes } from './import-boot.js';
import { checkDisks } from './import.js';
import type { ImportParams } from './import.js';
import { makeVm, mediumOf, mediumWith } from './new-vm.js';
import type { Medium, VmPlan } from './new-vm.js';

/** The size of a cloud-init drive, which may be a block device or a qcow2 image. */
const seedBytes = 4 * mebibyte;

/** `given`: the VM's id on this host, or a file with its configuration. Errors: as importVm. */
export async function importProxmox(
  directory: string,
  given: string,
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
  const config = openConfig(given);
  for (const key of diskFiles.keys())
    if (!config.has(key)) throw new FalconError('USAGE', `--disk-file: the VM has no ${JSON.stringify(key)}`);
  const differences = new Differences();
  const vm = readProxmox(config, volumeFinder(diskFiles), differences);
  const spec = withBridges(params.cluster, vm, differences);
  await makeVm(directory, spec, (context) => planVm(vm, params, { ...context, differences }), output);
  for (const line of differences.lines()) output.out(line);
}

/** Errors: USAGE, IMAGE_UNUSABLE. */
function openConfig(given: string): ProxmoxConfig {
  const path = /^\d+$/.test(given) ? `/etc/pve/qemu-server/${given}.conf` : given;
  const bytes = readSmallFile(path) ?? refuse(`${path} is too large for the configuration of a VM`);
  const id = basename(path, '.conf');
  if (/^\d+$/.test(id) && says('qm', 'status', id)?.includes('running') === true)
    refuse(`VM ${id} is running; shut it down with qm shutdown ${id}`);
  return new ProxmoxConfig(decodeText(bytes), path);
}

function volumeFinder(overrides: DiskOverrides): FindVolume {
  return (key, volume, declared) => {
    const override = overrides.get(key);
    const isManaged = override === undefined && /^\w[\w.-]*:/.test(volume);
    const path =
      override === undefined ? (isManaged ? says('pvesm', 'path', volume) : volume) : resolve(override);
    if (path?.startsWith('/') !== true || (override === undefined && !existsSync(path))) return null;
    // As in Proxmox VE, the name decides. A guest can write any header to a raw disk.
    const named = (override === undefined ? declared : undefined) ?? extname(path).slice(1);
    const format = imageFormats.find((one) => one === named) ?? 'raw';
    // A linked clone has its template's disk as a backing file.
    const companions = isManaged ? (peekImage(path, format)?.companions ?? []) : [];
    return { path, label: path, format, companions };
  };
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
