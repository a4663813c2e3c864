/** What `falcon protect` will do. `--check` prints this plan, and the real run executes it. Nothing here changes anything. */
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';

import { DomainXml } from '../../adapters/libvirt/domain-xml.js';
import type { Domain, DomainInfo } from '../../adapters/libvirt/virsh.js';
import { binaryOf } from '../../adapters/qemu/guest-files.js';
import { machineTypesOf } from '../../adapters/qemu/machine-probe.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { SourceVm } from '../../import/source-vm.js';
import { type DomainMachine, qxlBytesOf } from '../../lib/domain.js';
import { asFalconError } from '../../lib/errors.js';
import { oneLine } from '../../lib/one-line.js';
import type { HostAddress } from '../../lib/typed-values.js';
import { rehearseCluster } from '../check/rehearsal.js';
import { obstaclesOf } from '../check/verdict.js';
import { withOwnBootFiles } from '../create/boot-files.js';
import { type ClusterSpec, describeCluster, withCpu } from '../create/create.js';
import { foreignVm } from '../create/foreign-vm.js';
import { takeConfinement } from '../create/losses.js';
import { nodeNamesOf } from '../create/machines.js';
import { dataBytesOf } from '../create/storage.js';
import type { Output } from '../output.js';
import { byReboot, type Findings } from '../create/findings.js';
import { fitDomain } from './fit-domain.js';
import { guestAddress, unknownAddress } from './guest-address.js';
import { noteHostSettings } from './host-settings.js';
import { type DomainFlash, inspectFlash, inspectTpm } from './inspect-firmware.js';
import { hasAgent, inspectGuest, summaryOf } from './inspect-guest.js';
import { inspectFilters, inspectHosts, inspectLan, inspectNics } from './inspect-hosts.js';
import { compareDefinitions, inspectStorage, type PlannedDisk } from './inspect-storage.js';
import { trialNotice, uplinksOf } from './one-machine.js';
import {
  planUnplugging,
  type Redirection,
  type UnplugConsent,
  unpluggingLines,
  withoutRedirections,
} from './usb-redirections.js';

export interface ProtectChoices {
  readonly cluster: ClusterSpec;
  readonly directory: string;
  /** null: it is looked for. */
  readonly address: HostAddress | null;
  readonly unplugUsb: UnplugConsent;
  /** Further fields of the configuration's `vm` section. */
  readonly vm: { readonly qemu: string | null };
}

export interface ProtectPlan {
  readonly reboots: boolean;
  readonly spec: ClusterSpec;
  readonly source: SourceVm;
  readonly machine: DomainMachine;
  /** The same machine as libvirt's XML. */
  readonly definition: string;
  /** Further fields of the `vm` section. */
  readonly vm: HostAddress & { readonly cpuModel: string | null };
  /** In the order of the source's. */
  readonly disks: readonly PlannedDisk[];
  readonly flash: DomainFlash | null;
  /** The file with the TPM's state, if that is read after the shutdown. */
  readonly tpmFile: string | null;
  /** Unplugged just before the guest is migrated. */
  readonly redirections: readonly Redirection[];
}

/** null: an obstacle leaves nothing to plan. Errors: LIBVIRT_FAILED, QMP_FAILED, IMAGE_UNUSABLE. */
export async function planProtection(
  domain: Domain,
  info: DomainInfo,
  choices: ProtectChoices,
  findings: Findings,
  output: Output,
): Promise<ProtectPlan | null> {
  const { reboots, obstacles } = findings;
  const isActive = await inspectState(domain, info, findings);
  if (!isActive && !reboots) return null;
  const [live, next] = [new DomainXml(await domain.xml('live')), new DomainXml(await domain.xml('next'))];
  const xml = reboots ? next : live;
  compareDefinitions(xml, reboots ? live : next, findings);
  inspectFilters([live, next], findings.differences);
  const redirections = reboots ? [] : await planUnplugging(domain, live, choices.unplugUsb, findings);
  const machineType = xml.find('os', 'type')?.getAttribute('machine') ?? '';
  fitDomain(xml, machineTypesOf(binaryOf({ ...choices.vm, domain: { machineType } }, true)), findings);
  const storage = await inspectStorage(domain, xml, findings);
  inspectNics(xml, obstacles);
  const hosts = await inspectHosts(xml, choices.cluster, obstacles, output);
  const uplinks = hosts.spec.machines.length > 0 ? undefined : await uplinksOf(domain.libvirt, xml, output);
  noteHostSettings(xml, hosts.spec.bridges, findings.differences);
  const address = await guestAddress({ domain, xml, live, given: choices.address }, findings, output);
  if (isActive && obstacles.length === 0) await inspectLan(hosts, address.address, obstacles);
  if (storage.disks.length === 0) {
    obstacles.push({ what: 'the VM would have no disk', remedy: 'give the domain a <disk> in a file' });
    return null;
  }
  const read = summaryOf(xml);
  const cdroms = read.cdroms.map((drive) => ({ ...drive, path: storage.media.get(drive.name) ?? null }));
  const source = { ...read, cdroms };
  inspectKernel(source, findings);
  const guest = await inspectGuest({ domain, xml, source, hosts, isActive, qemu: choices.vm.qemu, findings });
  const { line, accelerator, cpuModel } = guest;
  const definition = reboots ? xml.toString() : withoutRedirections(await domain.xml('migratable'));
  const plan = {
    ...{ reboots, source, definition, redirections },
    spec: { ...hosts.spec, uplinks, autoAccelerator: false, holdsAddress: isActive },
    machine: {
      name: info.name,
      origin: nodeNamesOf(hosts.spec)[0] ?? 'h1',
      definition: createHash('sha256').update(definition).digest('hex'),
      ...guest.machine,
    },
    vm: {
      ...choices.vm,
      ...address,
      accelerator,
      cpuModel,
      ready: hasAgent(live, guest.machine) ? 'agent' : 'started',
    },
    disks: source.disks.map(({ name }) => storage.disks.find(({ target }) => target === name)!),
    flash: inspectFlash(domain.libvirt, line, source, findings),
    tpmFile: reboots && source.tpm !== null ? inspectTpm(domain.libvirt, info.uuid, findings) : null,
  };
  return obstacles.length > 0 ? plan : tryOut(plan, choices.directory, findings, output);
}

/** Returns whether it has a QEMU. */
async function inspectState(
  domain: Domain,
  info: DomainInfo,
  { obstacles, reboots }: Findings,
): Promise<boolean> {
  const state = await domain.state();
  if (state !== 'running' && !(reboots && state === 'off'))
    obstacles.push({ what: `the domain is ${state}`, remedy: 'start or resume it' });
  if (!info.persistent)
    obstacles.push({ what: 'the domain is transient', remedy: 'give it a definition with virsh define' });
  if (state === 'off' && (await domain.run('dominfo')).match(/^Managed save: +yes/m) !== null)
    obstacles.push({ what: 'the domain has a saved state', remedy: 'start it' });
  if ((await domain.run('snapshot-list', '--name')) !== '')
    obstacles.push({
      what: 'reverting to a snapshot would start a second instance',
      remedy: 'remove them with virsh snapshot-delete',
    });
  return state !== 'off';
}

function inspectKernel({ directKernel }: SourceVm, { obstacles }: Findings): void {
  if (directKernel?.initrd === null)
    obstacles.push({
      what: '<kernel> without <initrd> is not supported',
      remedy: 'add one, or boot from a disk',
    });
  for (const path of [directKernel?.kernel, directKernel?.initrd])
    if (path != null && !existsSync(path))
      obstacles.push({ what: `the domain boots from ${path}, which is gone`, remedy: 'put the file back' });
}

/** Tries the configuration, the CPU and the hosts, any of which would otherwise fail after the shutdown or the copy. */
async function tryOut(
  plan: ProtectPlan,
  directory: string,
  { obstacles, differences }: Findings,
  output: Output,
): Promise<ProtectPlan> {
  const { source, machine, spec, reboots } = plan;
  const cdroms = source.cdroms.map(
    (_, index) => ({ name: `cdrom${index}`, bus: 'sata', image: null }) as const,
  );
  const vm = foreignVm(
    source,
    machine,
    plan.disks.map(({ sizeMiB }) => sizeMiB),
    { cdroms },
  );
  const notes = {
    out: (line: string) => differences.changed(line.replace(/^changed: /, '')),
    say: () => undefined,
  };
  try {
    const described = await describeCluster(
      spec,
      { ...vm, ...plan.vm, ...(reboots && { cpuModel: null }) },
      notes,
      directory,
    );
    const config = await withCpu(withOwnBootFiles(described, directory), plan.vm.cpuModel, spec, notes);
    const { cpuModel, domain = machine } = qemuVmOf(config);
    const dataBytes = dataBytesOf(plan.disks.map(({ label }) => ({ path: label })));
    // A domain that is shut down first leaves its memory to the replica.
    const reports = await rehearseCluster({ directory, config }, () => ({ memory: !reboots, dataBytes }));
    obstacles.push(...obstaclesOf(takeConfinement(reports, differences), spec, output));
    return { ...plan, machine: domain, vm: { ...plan.vm, cpuModel } };
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code !== 'CPU_UNSUPPORTED' || reboots) throw error;
    obstacles.push({ what: `<cpu>: ${detail}`, remedy: byReboot });
    return plan;
  }
}

const qxlCost =
  'display: QXL. After the guest has drawn, a checkpoint pauses it to render and compare the whole screen. ' +
  'A resync sends all video memory in use while the guest is paused';

export function describePlan({
  source,
  machine,
  disks,
  flash,
  spec,
  reboots,
  tpmFile,
  redirections,
  vm,
}: ProtectPlan): string[] {
  const firmware = flash === null ? 'BIOS' : `UEFI${flash.secureBoot ? ' with Secure Boot' : ''}`;
  return [
    `machine: ${machine.machineType}, ${source.cpus} vCPU${source.cpus === 1 ? '' : 's'}, ${source.memoryMiB} MiB, ${firmware}`,
    ...disks.map(({ target, label, sizeMiB }) => `copy: disk ${target}, ${sizeMiB} MiB, from ${label}`),
    ...source.cdroms.flatMap(({ name, path }) =>
      path === null ? [] : [`copy: the medium in ${name}, from ${path}`],
    ),
    ...(flash?.variables == null ? [] : ['copy: the firmware and its UEFI variables']),
    ...(source.tpm === null || (reboots && tpmFile === null) ? [] : ['copy: the TPM and its keys']),
    ...(vm.address === unknownAddress.address ? [] : [`address: ${vm.address}/${vm.prefix}`]),
    ...unpluggingLines(redirections),
    ...(qxlBytesOf(machine) === 0 ? [] : [qxlCost]),
    ...(spec.uplinks ?? spec.bridges).map(
      (port, index) => `network: ${source.nics[index]?.mac} on ${port ?? 'a private LAN'}`,
    ),
    ...(spec.machines.length === 0 ? [trialNotice] : []),
  ].map(oneLine);
}
