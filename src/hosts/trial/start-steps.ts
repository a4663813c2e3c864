/** The steps of a replica's start that depend on its host, with the daemon's own functions. They change nothing. */
import { accessSync, closeSync, constants, existsSync, openSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

import { requireSize, requireStorage } from '../../adapters/disks/disk-files.js';
import { existingPart } from '../../adapters/host-facts.js';
import { builtBinaryOf, kernelAppend } from '../../adapters/qemu/guest-files.js';
import { MediaCheck } from '../../adapters/qemu/media.js';
import { uefi } from '../../adapters/qemu/qemu-arguments.js';
import { hasSwtpm } from '../../adapters/qemu/swtpm.js';
import { tryMachine } from '../../adapters/qemu/trial-machine.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { metricsEndpoint } from '../../api/config/metrics-config.js';
import { cardsOf } from '../../api/config/vm-config.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { bootDirectory, diskPlaces, mediaDirectory, nodePaths } from '../../api/directory/cluster.js';
import { isTpm } from '../../lib/disks.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import type { Finding } from '../../lib/finding.js';
import { mediaOf } from '../../lib/hardware.js';
import { runPortProbeStep } from '../port-probe.js';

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
}

/** Returns what it has found in order; null: it does not apply. Throws what the real start would. */
export type Step = (start: Start) => Promise<string | null> | string | null;

export type Steps = readonly (readonly [what: string, step: Step, remedy: string])[];

/** They see the host as the daemon does: in its unit's sandbox, or in its network namespace. */
export const daemonSteps: Steps = [
  ['disk images', openDisks, 'correct nodes[].disks or nodes[].storage, or provide the disks'],
  ['media', verifyMedia, 'put the image into the media folder on every host'],
  ['boot files', findBootFiles, 'install it on every host, or correct its path'],
  ['machine', startMachine, "correct the VM's devices, or vm.qemu"],
  ['programs', findPrograms, 'install it on every host, or correct its path'],
  ['metrics', bindMetrics, 'correct metrics.address or metrics.port'],
];

/** A daemon starts although these fail. */
export const optionalSteps: readonly string[] = ['programs', 'metrics'];

export async function runSteps(steps: Steps, start: Start): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const [what, step, remedy] of steps) {
    try {
      const found = await step(start);
      if (found !== null) findings.push({ what, state: 'good', found, remedy: '' });
    } catch (error) {
      const found = error instanceof FalconError ? error.detail : messageOf(error);
      findings.push({ what, state: 'bad', found, remedy });
    }
  }
  return findings;
}

function guestOf({ config: { vm }, node }: Start): QemuVmConfig | null {
  return vm.kind === 'qemu' && node.vm ? vm : null;
}

function openDisks(start: Start): string | null {
  const disks = diskPlaces(start, start.node);
  if (disks.length === 0) return null;
  if (start.movesDisks !== true) requireStorage(nodePaths(start.directory, start.node.name).directory, disks);
  const neighbours = start.config.nodes.filter(({ ssh, netns }) => ssh === null && netns !== null);
  const all = neighbours.includes(start.node) ? neighbours.flatMap((one) => diskPlaces(start, one)) : disks;
  for (const disk of disks) {
    const { path, beside } = disk;
    if (all.filter((other) => other.path === path).length > 1)
      throw new FalconError('DISK_FAILED', `${path} is named for two disks`);
    if (existsSync(path)) {
      closeSync(openSync(path, 'r+'));
      requireSize(disk);
    } else if (dirname(path) !== dirname(beside)) accessSync(existingPart(path), constants.W_OK);
  }
  return 'they can be opened or created';
}

/** A running daemon has verified its own. */
async function verifyMedia(start: Start): Promise<string | null> {
  const vm = guestOf(start);
  if (vm === null || start.isNew) return null;
  const verified = start.running === null ? [] : mediaOf(start.running.vm);
  const digests = mediaOf(vm).filter((digest) => !verified.includes(digest));
  await new MediaCheck(mediaDirectory(start.directory)).verify(digests);
  return digests.length === 0 ? null : 'they match their digests';
}

/** Those that the host has to provide. */
function kernelFilesOf(start: Start, vm: QemuVmConfig): (string | null)[] {
  const isDelivered = (path: string): boolean =>
    start.isNew && dirname(path) === bootDirectory(start.directory);
  return [vm.kernel, vm.initrd].map((path) =>
    path === null || vm.firmware !== 'kernel' || isDelivered(path) ? null : path,
  );
}

function findBootFiles(start: Start): string | null {
  const vm = guestOf(start);
  if (vm === null) return null;
  if (vm.disks.some(isTpm) && !hasSwtpm()) throw new FalconError('QEMU_FAILED', 'a TPM needs swtpm');
  const hasFlash = existsSync(nodePaths(start.directory, start.node.name).uefi);
  if (vm.firmware === 'uefi' && vm.hardware?.uefiCode === undefined && !hasFlash && !existsSync(uefi.code))
    throw new FalconError('QEMU_FAILED', `UEFI needs the package ovmf: there is no ${uefi.code}`);
  const files = [vm.qemu, ...kernelFilesOf(start, vm)].filter((path) => path !== null);
  for (const path of files) accessSync(path, constants.R_OK);
  return files.length === 0 ? null : files.join(', ');
}

function startMachine(start: Start): string | null {
  const vm = guestOf(start);
  if (vm === null) return null;
  const [kernel = null, initrd = null] = kernelFilesOf(start, vm);
  const binary = builtBinaryOf(vm);
  // In a source tree, the first start builds QEMU. A missing file has been reported.
  if (binary === null || [binary, kernel, initrd].some((path) => path !== null && !existsSync(path)))
    return null;
  tryMachine({
    ...vm,
    ...{ binary, kernel, initrd, append: kernelAppend(kernel ?? '', vm.append) },
    disks: diskPlaces(start, start.node),
    macs: cardsOf(vm).map(({ mac }) => mac),
  });
  return 'QEMU starts with its devices';
}

function findPrograms({ config: { guard }, node }: Start): string | null {
  const probe = node.vm && guard.service.probe === 'command' ? guard.service.command : null;
  const programs = [guard.notify?.[0], probe?.[0]].filter((path) => path !== undefined);
  for (const path of programs) {
    try {
      accessSync(path, constants.X_OK);
      if (statSync(path).isFile()) continue;
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') throw new FalconError('CONFIG_INVALID', `there is no ${path}`);
    }
    throw new FalconError('CONFIG_INVALID', `${path} is not executable`);
  }
  return programs.length === 0 ? null : programs.join(', ');
}

async function bindMetrics({ config, node, running }: Start): Promise<string | null> {
  const endpoint = metricsEndpoint(config, node);
  if (endpoint === null || (node.netns !== null && !existsSync(`/run/netns/${node.netns}`))) return null;
  // A port that the cluster's daemons have now is free after their restart.
  const isHeld = running?.nodes.some((one) => metricsEndpoint(running, one)?.port === endpoint.port) === true;
  const place = { address: endpoint.address, port: isHeld ? 0 : endpoint.port };
  const why = await runPortProbeStep({ step: 'listen', ...place });
  await runPortProbeStep({ step: 'close', ...place });
  if (why !== null) throw new FalconError('CONFIG_INVALID', `${node.name} ${why}`);
  return `TCP port ${endpoint.port} of ${endpoint.address}`;
}
