/** The steps of a replica's start that depend on its host, with the daemon's own functions. They change nothing. */
import { createHash } from 'node:crypto';
import { accessSync, closeSync, constants, existsSync, openSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { requireSize, requireStorage } from '../../adapters/disks/disk-files.js';
import { existingPart } from '../../adapters/host-facts.js';
import { diskObjection, sizeObjection, tapObjection } from '../../adapters/new-devices.js';
import { builtBinaryOf, kernelAppend } from '../../adapters/qemu/guest-files.js';
import { MediaCheck } from '../../adapters/qemu/media.js';
import { uefi } from '../../adapters/qemu/qemu-arguments.js';
import { hasSwtpm } from '../../adapters/qemu/swtpm.js';
import { tryMachine } from '../../adapters/qemu/trial-machine.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { metricsEndpoint } from '../../api/config/metrics-config.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { bootDirectory, diskPlaces, mediaDirectory, nodePaths } from '../../api/directory/cluster.js';
import { isTpm, type DiskPlace } from '../../lib/disks.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { findingOf, type Finding, type FindingCode, type Judged } from '../../lib/finding.js';
import { mediaOf, type NewDevices } from '../../lib/hardware.js';
import { orNull } from '../../lib/optional-file.js';
import { addressesOf } from '../../paths/pairs.js';
import { runPortProbeStep } from '../port-probe.js';
import { isLoopback } from '../../lib/loopback.js';

export interface Start {
  readonly directory: string;
  /** It need not be stored yet. */
  readonly config: ClusterConfig;
  readonly node: NodeConfig;
  /** The configuration of the node's daemon; null: none runs. */
  readonly running: ClusterConfig | null;
  /** The directory is still to be delivered, with its media and its kernel. */
  readonly isNew: boolean;
  /** The disks are still to be created in a new place, so missing ones are not lost. */
  readonly movesDisks?: true;
  /** The node's directory is still to be replaced with an empty one. */
  readonly isEmpty?: boolean;
  /** The devices that a command adds to the VM. */
  readonly added?: NewDevices;
}

/** Tries one subject of a step. What `trial` throws becomes a bad finding, and the step continues. */
export type Attempt = (subject: string, trial: () => unknown) => Promise<void>;

/** Returns its finding for the case that no attempt has failed; null: the configuration has nothing to try. */
export type Step = (start: Start, attempt: Attempt) => Promise<Judged | null>;

export type Steps = readonly (readonly [code: FindingCode, step: Step, remedy: string])[];

/** They see the host as the daemon does: in its unit's sandbox, or in its network namespace. */
export const daemonSteps: Steps = [
  ['new-devices', findNewDevices, 'name an empty disk, or a tap that exists'],
  ['disk-images', openDisks, 'correct nodes[].disks or nodes[].storage, or provide the disks'],
  ['media', verifyMedia, 'put the image into the media folder on every host'],
  ['boot-files', findBootFiles, 'install it on every host, or correct its path'],
  ['machine', startMachine, "correct the VM's devices, or vm.qemu"],
  ['programs', findPrograms, 'install it on every host, or correct its path'],
  ['metrics', bindMetrics, 'correct metrics.address or metrics.port'],
];

export async function runSteps(steps: Steps, start: Start): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const [code, step, remedy] of steps) {
    const before = findings.length;
    const attempt: Attempt = async (subject, trial) => {
      try {
        await trial();
      } catch (error) {
        const found = error instanceof FalconError ? error.detail : messageOf(error);
        findings.push(findingOf(code, 'bad', found, remedy, { subject }));
      }
    };
    const judged = await step(start, attempt);
    if (judged !== null && findings.length === before) findings.push(findingOf(code, ...judged));
  }
  return findings;
}

function guestOf({ config: { vm }, node }: Start): QemuVmConfig | null {
  return vm.kind === 'qemu' && node.vm ? vm : null;
}

function refuse(objection: string | null): void {
  if (objection !== null) throw new FalconError('START_REFUSED', objection);
}

/** New bridges are tried with the others, outside the sandbox. */
async function findNewDevices({ added }: Start, attempt: Attempt): Promise<Judged | null> {
  const { disks = [], taps = [] } = added ?? {};
  for (const disk of disks) await attempt(disk.path, () => refuse(diskObjection(disk)));
  for (const tap of taps) await attempt(tap, () => refuse(tapObjection(tap)));
  return disks.length + taps.length === 0 ? null : ['good', 'they are ready for use'];
}

async function openDisks(start: Start, attempt: Attempt): Promise<Judged | null> {
  const own = nodePaths(start.directory, start.node.name).directory;
  const disks = diskPlaces(start, start.node);
  const neighbours = start.config.nodes.filter(({ ssh, netns }) => ssh === null && netns !== null);
  const all = neighbours.includes(start.node) ? neighbours.flatMap((one) => diskPlaces(start, one)) : disks;
  const open = (disk: DiskPlace): void => {
    const { path, beside } = disk;
    if (all.filter((other) => other.path === path).length > 1) refuse(`${path} is named for two disks`);
    if (start.added?.disks.some(({ name }) => name === disk.name) === true) return;
    // What the former replica has recorded and stored in its directory is put aside with it.
    if (start.isEmpty === true && path.startsWith(`${own}/`)) return;
    if (start.movesDisks !== true) requireStorage(start.isEmpty === true ? join(own, 'none') : own, [disk]);
    if (!existsSync(path)) {
      if (dirname(path) !== dirname(beside)) accessSync(existingPart(path), constants.W_OK);
      return;
    }
    closeSync(openSync(path, 'r+'));
    requireSize(disk);
  };
  for (const disk of disks) await attempt(`${disk.path}, ${disk.bytes} bytes`, () => open(disk));
  return disks.length === 0 ? null : ['good', 'they can be opened or created'];
}

/** Whether the file systems can hold the images that must grow. The sandbox may allow an image and not its directory. */
export async function growDisks(start: Start, attempt: Attempt): Promise<Judged | null> {
  const grows = ({ name, path, bytes }: DiskPlace): boolean => {
    const image = orNull(() => statSync(path));
    const isNew = start.isEmpty === true || start.added?.disks.some((one) => one.name === name) === true;
    return !isNew && image?.isFile() === true && image.size < bytes;
  };
  const isWritable = ({ path }: DiskPlace): boolean =>
    orNull(() => accessSync(dirname(path), constants.W_OK)) !== null;
  const disks = diskPlaces(start, start.node).filter(grows);
  for (const disk of disks.filter(isWritable))
    await attempt(`${disk.path}, ${disk.bytes} bytes`, () => refuse(sizeObjection(disk)));
  const subject = disks.flatMap((disk) => (isWritable(disk) ? [] : disk.path)).join(', ');
  if (subject === '') return null;
  const found = `the new size of ${subject} was not tried, since no file can be made beside it`;
  return ['warning', found, 'make sure that its file system allows that size', { subject }];
}

/** A running daemon has verified its own. */
async function verifyMedia(start: Start, attempt: Attempt): Promise<Judged | null> {
  const vm = guestOf(start);
  if (vm === null || start.isNew) return null;
  const verified = start.running === null ? [] : mediaOf(start.running.vm);
  const digests = mediaOf(vm).filter((digest) => !verified.includes(digest));
  const check = new MediaCheck(mediaDirectory(start.directory));
  for (const digest of digests) await attempt(digest, () => check.verify([digest]));
  return digests.length === 0 ? null : ['good', 'they match their digests'];
}

/** Those that the host has to provide. */
function kernelFilesOf(start: Start, vm: QemuVmConfig): (string | null)[] {
  const isDelivered = (path: string): boolean =>
    start.isNew && dirname(path) === bootDirectory(start.directory);
  return [vm.kernel, vm.initrd].map((path) =>
    path === null || vm.firmware !== 'kernel' || isDelivered(path) ? null : path,
  );
}

async function findBootFiles(start: Start, attempt: Attempt): Promise<Judged | null> {
  const vm = guestOf(start);
  if (vm === null) return null;
  if (vm.disks.some(isTpm)) await attempt('swtpm', () => refuse(hasSwtpm() ? null : 'a TPM needs swtpm'));
  const hasFlash = start.isEmpty !== true && existsSync(nodePaths(start.directory, start.node.name).uefi);
  if (vm.firmware === 'uefi' && vm.hardware?.uefiCode === undefined && !hasFlash)
    await attempt(uefi.code, () =>
      refuse(existsSync(uefi.code) ? null : `UEFI needs the package ovmf: there is no ${uefi.code}`),
    );
  const files = [vm.qemu, ...kernelFilesOf(start, vm)].filter((path) => path !== null);
  for (const path of files) await attempt(path, () => accessSync(path, constants.R_OK));
  return files.length === 0 ? null : ['good', files.join(', ')];
}

async function startMachine(start: Start, attempt: Attempt): Promise<Judged | null> {
  const vm = guestOf(start);
  if (vm === null) return null;
  const [kernel = null, initrd = null] = kernelFilesOf(start, vm);
  const binary = builtBinaryOf(vm);
  // A package always has one. In a source tree the first start builds it, which takes minutes.
  if (binary === null) return ['warning', 'not tried: QEMU is not built yet', 'run cluster/qemu/build'];
  // QEMU reports only its first error, so a failure is a known one only for the very same machine.
  const digest = createHash('sha256').update(JSON.stringify(vm)).digest('hex').slice(0, 12);
  await attempt(digest, () =>
    tryMachine({
      ...vm,
      ...{ binary, kernel, initrd, append: kernelAppend(kernel ?? '', vm.append) },
      disks: diskPlaces(start, start.node),
      macs: cardsOf(vm).map(({ mac }) => mac),
    }),
  );
  return ['good', 'QEMU starts with its devices'];
}

async function findPrograms({ config: { guard }, node }: Start, attempt: Attempt): Promise<Judged | null> {
  const probe = node.vm && guard.service.probe === 'command' ? guard.service.command : null;
  const programs = [guard.notify?.[0], probe?.[0]].filter((path) => path !== undefined);
  for (const path of programs) await attempt(path, () => refuse(programObjection(path)));
  return programs.length === 0 ? null : ['good', programs.join(', ')];
}

function programObjection(path: string): string | null {
  try {
    accessSync(path, constants.X_OK);
    if (statSync(path).isFile()) return null;
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return `there is no ${path}`;
  }
  return `${path} is not executable`;
}

async function bindMetrics({ config, node, running }: Start, attempt: Attempt): Promise<Judged | null> {
  const endpoint = metricsEndpoint(config, node);
  if (endpoint === null) return null;
  const { address, port } = endpoint;
  const bind = async (): Promise<string | null> => {
    // The start makes this namespace, with the node's addresses and no port in use.
    if (node.netns !== null && !existsSync(`/run/netns/${node.netns}`)) {
      const isOwn = isLoopback(address) || ['0.0.0.0', '::', ...addressesOf(node)].includes(address);
      return isOwn ? null : `has no address ${address}`;
    }
    // A port that the cluster's daemons have now is free after their restart.
    const isHeld = running?.nodes.some((one) => metricsEndpoint(running, one)?.port === port) === true;
    const place = { address, port: isHeld ? 0 : port };
    const why = await runPortProbeStep({ step: 'listen', ...place });
    await runPortProbeStep({ step: 'close', ...place });
    return why;
  };
  await attempt(`${address} port ${port}`, async () => {
    const why = await bind();
    refuse(why && `${node.name} ${why}`);
  });
  return ['good', `TCP port ${port} of ${address}`];
}
