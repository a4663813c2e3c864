/** The guest of a node, as the configuration and this host have it. */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { BuiltinGuest } from '../../adapters/addon/builtin-guest.js';
import { whyUnconfined } from '../../adapters/qemu/confinement.js';
import { probeCpu } from '../../adapters/qemu/cpu-probe.js';
import { guestFiles, kernelAppend } from '../../adapters/qemu/guest-files.js';
import { guestUser } from '../../adapters/qemu/guest-user.js';
import { KvmGuest } from '../../adapters/qemu/kvm-guest.js';
import { loadNative, type NativeReplica } from '../../adapters/addon/native.js';
import { readPausedFiles, takeOrphan } from '../../adapters/qemu/orphan.js';
import type { QemuOptions, SurvivalOptions } from '../../adapters/qemu/qemu-process.js';
import { uefi, machineTypeOf, modelOf } from '../../adapters/qemu/qemu-arguments.js';
import { QemuGuest } from '../../adapters/qemu/qemu.js';
import { SilentGuest, type SilentOptions } from '../../adapters/qemu/silent-guest.js';
import type { OrphanWrites } from '../../adapters/disks/fingerprint.js';
import { endOrphanedGuest } from '../../api/host/end-orphan.js';
import { guestIdentity } from '../../api/host/guest-identity.js';
import { noGuest } from '../../api/host/lifecycle.js';
import { bounds } from '../../lib/bounds.js';
import {
  type Cluster,
  diskPlaces,
  mediaDirectory,
  nodePaths,
  shmDirectory,
} from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { cardsOf } from '../../api/config/vm-config.js';
import type { HardwareStatus } from '../../api/admin/status.js';
import { dependsOnHost } from '../../lib/cpu.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { replaceFileAsync } from '../../lib/forced-file.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { CpuSource } from './member-cpus.js';

export interface NodeGuest {
  /** null: a witness. */
  readonly guest: GuestRunner | null;
  /** What the guests of two replicas must have in common for one to become the other. */
  readonly machine: string;
  /** null: there is no emulated machine. */
  readonly hardware: Omit<HardwareStatus, 'disks'> | null;
  /** Resizes disks, and provides the console. */
  readonly qemu?: Pick<
    QemuGuest,
    | 'agent'
    | 'isHeld'
    | 'pid'
    | 'canGrow'
    | 'console'
    | 'allowMigration'
    | 'devices'
    | 'disks'
    | 'execute'
    | 'leaveToNextDaemon'
    | 'close'
  >;
  /** Absent: the vCPU is the same on every host. */
  readonly cpu?: CpuSource;
}

/** What the last daemon's guest has brought, or else what the next one will get. */
export interface Inherited extends Pick<SurvivalOptions, 'orphan' | 'flowRecord'> {
  /** The last daemon's QEMU still has the taps, and does not respond. */
  readonly silent: SilentOptions | null;
}

/** Before the taps are opened, which an orphan still has. Errors: STOP_FAILED, GUEST_MEMORY. */
export async function inherit(cluster: Cluster, node: NodeConfig, restart: () => void): Promise<Inherited> {
  const { orphanSocket } = nodePaths(cluster.directory, node.name);
  const place = { ...guestIdentity(cluster, node.name), orphanSocket };
  const runsQemu = node.vm && cluster.config.vm.kind === 'qemu';
  const found = runsQemu ? await takeOrphan(place, bounds.orphanAnswerMs) : null;
  if (runsQemu && found === null) await endOrphanedGuest(cluster, node.name, noGuest);
  const orphan = found !== null && 'fds' in found ? found : null;
  return {
    orphan,
    flowRecord: orphan?.fds.flows ?? loadNative().makeAnonymousFile('flows'),
    silent: found !== null && 'why' in found ? { ...place, ...found, node: node.name, restart } : null,
  };
}

/** undefined: there is no orphan. */
export function writesOf({ orphan, silent }: Inherited): OrphanWrites | undefined {
  if (orphan === null) return silent === null ? undefined : { files: null, isOnlyWriter: false };
  const { mark, migratingMark } = orphan.note;
  return { files: readPausedFiles(orphan.fds.note), isOnlyWriter: (migratingMark ?? mark) !== null };
}

/** Errors: QEMU_FAILED. */
export function makeGuest(
  cluster: Cluster,
  node: NodeConfig,
  replica: NativeReplica,
  inherited: Inherited,
  { intents, record, warn }: Pick<QemuOptions, 'intents' | 'record' | 'warn'>,
): NodeGuest {
  const { vm } = cluster.config;
  if (!node.vm) return { guest: null, machine: 'none', hardware: null };
  if (vm.kind === 'none') return { guest: new BuiltinGuest(), machine: 'none', hardware: null };
  const files = guestFiles(vm);
  const { accelerator, cpus, cpuModel, memoryMiB, hardware } = vm;
  const macs = cardsOf(vm).map(({ mac }) => mac);
  const paths = nodePaths(cluster.directory, node.name);
  const media = mediaDirectory(cluster.directory);
  const template = hardware?.uefiVariables == null ? uefi.variables : join(media, hardware.uefiVariables);
  // A control message has no room for a long list of features.
  const model = digestOf(modelOf(vm));
  // Nothing for those that there were before.
  const devices = `${vm.panicDevice ? ', panic' : ''}${vm.watchdog ? ', watchdog' : ''}`;
  const machineWith = (nics: readonly string[]): string =>
    `${accelerator} ${machineTypeOf(hardware)} ${model} ${memoryMiB} MiB ${nics.join(' ')} ${vm.connectionsMax} connections${devices}`;
  const machine = machineWith(macs);
  const disks = diskPlaces(cluster, node);
  const identityOf = (nics: readonly string[], places: readonly DiskPlace[]): string =>
    digestOf(JSON.stringify([machineWith(nics), cpus, places.map(({ name, path }) => [name, path])]));
  const { silent, ...survivor } = inherited;
  const unconfined = whyUnconfined(files.binary);
  if (unconfined !== null) warn(`QEMU_UNCONFINED: ${unconfined.detail}`);
  const options: QemuOptions = {
    ...files,
    isConfined: unconfined === null,
    ...{ accelerator, cpus, cpuModel, memoryMiB },
    disks,
    intents,
    record,
    append: kernelAppend(files.kernel ?? '', vm.append),
    ready: vm.ready,
    panicDevice: vm.panicDevice,
    watchdog: vm.watchdog,
    offloads: vm.offloads ?? false,
    readyAfterMs: vm.readyAfterMs,
    ...(vm.firmware === 'uefi' ? { uefiVariables: paths.uefi } : {}),
    hardware,
    domain: vm.domain,
    handover: { file: paths.handover, socket: paths.incomingSocket },
    mediaDirectory: media,
    vncSocket: paths.vncSocket,
    prepareFiles: async () => {
      if (vm.firmware === 'uefi') await createUefiVariables(paths.uefi, template);
    },
    macs,
    mtu: vm.mtu,
    address: `${vm.address}/${vm.prefix}`,
    tapFds: replica.tapFds(),
    qmpSocket: paths.qmpSocket,
    survival: {
      ...survivor,
      socket: paths.orphanSocket,
      identity: identityOf(macs, disks),
      earlier: [
        { identity: identityOf(macs, disks.slice(0, -1)), device: `disk${disks.length - 1}` },
        { identity: identityOf(macs.slice(0, -1), disks), device: `nic${macs.length - 1}` },
      ],
      hasLateWriters: cluster.config.fabric === 'shm',
    },
    directory: paths.directory,
    ramDirectory: shmDirectory(cluster.config.cluster),
    ramName: node.name,
    ...guestIdentity(cluster, node.name, guestUser),
    warn,
  };
  const Guest = accelerator === 'kvm' ? KvmGuest : QemuGuest;
  const guest = silent === null ? new Guest(options) : new SilentGuest(options, silent);
  if (
    vm.firmware === 'uefi' &&
    hardware?.uefiCode === undefined &&
    !existsSync(uefi.code) &&
    !existsSync(paths.uefi)
  )
    throw new FalconError('QEMU_FAILED', `UEFI needs Debian's package ovmf: there is no ${uefi.code}`);
  const cpu: CpuSource = {
    probe: () => probeCpu({ ...vm, qemu: files.binary }),
    loadedTscKhz: () => (guest instanceof KvmGuest ? guest.loadedTscKhz : null),
  };
  return {
    guest,
    machine,
    hardware: { accelerator, cpus, memoryMiB },
    qemu: guest,
    ...(dependsOnHost(vm) ? { cpu } : {}),
  };
}

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12);
}

/** As a new machine has them, unless the VM has run here. Errors: QEMU_FAILED. */
async function createUefiVariables(path: string, template: string): Promise<void> {
  try {
    if (!existsSync(path)) await replaceFileAsync(path, readFileSync(template));
  } catch (error) {
    throw new FalconError('QEMU_FAILED', `cannot create the UEFI variable store: ${messageOf(error)}`, {
      cause: error,
    });
  }
}
