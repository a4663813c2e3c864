/**
 * A cluster directory: where its files are, and how they are read.
 *
 *   <dir>/falcon.json, secret             configuration, and what lets a node join
 *   <dir>/falcon.json.last-good           what status and down use if falcon.json is broken
 *   <dir>/<node>/wal/, hard-state*        log and votes
 *   <dir>/<node>/disks/, disks.json       its disk images, and their recorded state
 *   <dir>/<node>/falcond.{log,pid}, *.sock     the running daemon and its QEMU
 *   <dir>/launch.lock, <node>/lock             held by the launcher, and by the daemon; both files stay
 *   <dir>/command.lock                         held for the command that is changing the VM
 */
import { closeSync, existsSync, openSync, readFileSync, readSync, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { replaceFile, replaceFileAsync } from '../../lib/forced-file.js';
import { parseJson } from '../../lib/json.js';
import { onExit } from '../../lib/on-exit.js';
import { requirePrivate } from '../../lib/private.js';
import { nodeFile } from '../../state/node-files.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../config/config.js';
import { invalid, isRecord } from '../schema.js';
import { readSecret } from './secret.js';

/** What stopping needs to know; a secret is not part of it. */
export interface ClusterPlace {
  readonly directory: string;
  readonly config: ClusterConfig;
  /** Why falcon.json cannot be used, if `config` is the last good one instead. */
  readonly configError?: FalconError;
}

export interface NodePaths {
  readonly directory: string;
  readonly wal: string;
  readonly log: string;
  readonly pidFile: string;
  readonly lock: string;
  readonly adminSocket: string;
  readonly vmSocket: string;
  readonly qmpSocket: string;
  /** Where a QEMU that has outlived its daemon waits for the next. */
  readonly orphanSocket: string;
  readonly vncSocket: string;
  readonly consoleSocket: string;
  /** While this file exists the guest may run under libvirt, so QEMU waits for it on `incomingSocket` instead of booting. */
  readonly handover: string;
  readonly incomingSocket: string;
  /** Of the VM's disks, unless the configuration names a place for them. */
  readonly disks: string;
  readonly uefi: string;
  /** What was noticed and decided here. */
  readonly events: string;
  readonly lan: string;
}

export interface Cluster {
  /** Absolute, with symbolic links resolved: processes are recognised by it. */
  readonly directory: string;
  readonly config: ClusterConfig;
  /** bounds.secretBytes random bytes. */
  readonly secret: Uint8Array;
}

export function nodePaths(clusterDirectory: string, node: string): NodePaths {
  const directory = join(clusterDirectory, node);
  return {
    directory,
    wal: nodeFile(directory, 'wal'),
    log: nodeFile(directory, 'log'),
    pidFile: nodeFile(directory, 'pidFile'),
    lock: nodeFile(directory, 'lock'),
    adminSocket: nodeFile(directory, 'adminSocket'),
    vmSocket: nodeFile(directory, 'vmSocket'),
    qmpSocket: nodeFile(directory, 'qmpSocket'),
    orphanSocket: nodeFile(directory, 'orphanSocket'),
    vncSocket: nodeFile(directory, 'vncSocket'),
    consoleSocket: nodeFile(directory, 'consoleSocket'),
    handover: nodeFile(directory, 'handover'),
    incomingSocket: nodeFile(directory, 'incomingSocket'),
    disks: nodeFile(directory, 'disks'),
    uefi: nodeFile(directory, 'uefi'),
    events: nodeFile(directory, 'events'),
    lan: nodeFile(directory, 'lan'),
  };
}

/** It exists while the manager of a fleet decides where this VM starts (src/hosts/permit.ts). */
export function permitPath(nodeDirectory: string): string {
  return nodeFile(nodeDirectory, 'permit');
}

/** The disks of the VM as a node has them; none if it runs no guest. */
export function diskPlaces({ directory, config }: Omit<Cluster, 'secret'>, node: NodeConfig): DiskPlace[] {
  const { vm } = config;
  if (vm.kind !== 'qemu' || !node.vm) return [];
  const disks = disksFolder({ directory, config }, node);
  return vm.disks.map(({ name, sizeMiB, bus, serial }, index) => ({
    name,
    path: node.disks[index] ?? join(disks, `${name}.raw`),
    beside: join(disks, `${name}.copy`),
    bytes: sizeMiB * mebibyte,
    bus,
    ...(serial === undefined ? {} : { serial }),
    ...(node.storage !== undefined && { storage: node.storage }),
  }));
}

/** Of the images that Falcon makes for a node, and of their journals. A replaced member's are not taken for its successor's. */
export function disksFolder({ directory, config }: Omit<Cluster, 'secret'>, node: NodeConfig): string {
  if (node.storage === undefined) return nodePaths(directory, node.name).disks;
  const incarnation = node.incarnation === 1 ? '' : `.${node.incarnation}`;
  return join(node.storage, `${config.cluster}-${node.name}${incarnation}`);
}

/** Of the VM's CD-ROM images and initial UEFI variables. Every host has all of them. */
export function mediaDirectory(clusterDirectory: string): string {
  return join(clusterDirectory, 'media');
}

/** Of the kernel and initrd of a VM that came from a backup or from libvirt. Every host has them. */
export function bootDirectory(clusterDirectory: string): string {
  return join(clusterDirectory, 'restored-kernel');
}

/** Where the `shm` fabric and the guest's memory of a cluster live. */
export function shmDirectory(cluster: string): string {
  return `/dev/shm/falcon-${cluster}`;
}

/** On a machine that holds all of the hosts: the namespace from which cluster/hosts/net lets clients talk to the VM. */
export function clientNamespace(cluster: string): string {
  return `falcon-${cluster.slice(-8)}-client`;
}

/**
 * Reads configuration and secret. Errors: NOT_INITIALISED, NOT_PRIVATE, CONFIG_UNREADABLE, CONFIG_INVALID, SECRET_WRONG,
 * SECRET_MODE.
 */
export function loadCluster(directory: string): Cluster {
  const { directory: real, config } = openPlace(directory);
  for (const [i, node] of config.nodes.entries()) checkSocketPath(real, node, `nodes[${i}].name`);
  return { directory: real, config, secret: readSecret(real) };
}

/**
 * The cluster's directory, with symbolic links resolved, and its configuration, for commands that need no
 * secret. The configuration names programs to run, so no other user may have written it. The resolved path is
 * both checked and read, so changing a link in between has no effect.
 */
export function openPlace(directory: string): Omit<Cluster, 'secret'> {
  const real = resolved(directory);
  requirePrivate(real);
  return { directory: real, config: loadFrom(real) };
}

export const lastGoodName = 'falcon.json.last-good';

/**
 * Like openPlace, for observing and stopping: if falcon.json is broken, it returns the last good configuration and
 * `configError`. Errors: those of openPlace, if there is none.
 */
export function openLastGood(
  directory: string,
): Omit<Cluster, 'secret'> & { readonly configError?: FalconError } {
  try {
    return openPlace(directory);
  } catch (error) {
    const configError = asFalconError(error);
    if (configError.code !== 'CONFIG_INVALID' && configError.code !== 'CONFIG_UNREADABLE') throw error;
    const real = resolved(directory);
    requirePrivate(real);
    const config = lastGoodConfig(real);
    if (config === null) throw configError;
    return { directory: real, config, configError };
  }
}

/** The configuration that a command or a daemon used last; null: none was kept. */
export function lastGoodConfig(directory: string): ClusterConfig | null {
  try {
    return loadFrom(directory, lastGoodName);
  } catch {
    return null;
  }
}

/** Stores a valid configuration for openLastGood. A directory that cannot be written does without. */
export function keepLastGood({ directory, config }: Omit<Cluster, 'secret'>): void {
  const path = join(directory, lastGoodName);
  const text = `${JSON.stringify(config, null, 2)}\n`;
  try {
    if (!existsSync(path) || readFileSync(path, 'utf8') !== text) replaceFile(path, text);
  } catch (error) {
    if (errnoOf(error) === null) throw error;
  }
}

export function loadConfig(directory: string): ClusterConfig {
  return openPlace(directory).config;
}

function resolved(directory: string): string {
  try {
    return realpathSync(directory);
  } catch (error) {
    throw new FalconError('NOT_INITIALISED', `no ${join(directory, 'falcon.json')}`, { cause: error });
  }
}

function loadFrom(directory: string, name = 'falcon.json'): ClusterConfig {
  return parseConfig(withImagePort(readConfigJson(directory, name)));
}

/** The file as it is, unchecked. Errors: NOT_INITIALISED, CONFIG_UNREADABLE. */
export function readConfigJson(directory: string, name = 'falcon.json'): unknown {
  const path = join(directory, name);
  const text = readBounded(path);
  try {
    return parseJson(text);
  } catch (error) {
    throw new FalconError('CONFIG_UNREADABLE', `${path}: ${messageOf(error)}`, { cause: error });
  }
}

/** A guest image names its service's port in its manifest. That is the default for the configuration. */
function withImagePort(value: unknown): unknown {
  if (!isRecord(value) || !isRecord(value['vm'])) return value;
  const { vm } = value;
  if (vm['kind'] !== 'qemu' || vm['port'] !== undefined || typeof vm['kernel'] !== 'string') return value;
  const manifest = join(dirname(vm['kernel']), 'manifest.json');
  if (!existsSync(manifest)) return value;
  let image: unknown;
  try {
    image = parseJson(readBounded(manifest));
  } catch (error) {
    throw new FalconError('CONFIG_UNREADABLE', `${manifest}: ${messageOf(error)}`, { cause: error });
  }
  return isRecord(image) && 'port' in image ? { ...value, vm: { ...vm, port: image['port'] } } : value;
}

/** Where a member is from now on. */
export interface NewPlace {
  readonly address: string;
  /** Absent: unchanged. */
  readonly port?: number;
  readonly incarnation: number;
  /** Absent: those of the old host if the address stays, else none. */
  readonly fallbacks?: readonly string[] | undefined;
  /** null: it is reached as before. */
  readonly ssh: string | null;
}

/**
 * The configuration with another host in a member's place. Errors: CONFIG_INVALID, USAGE, MEMBER_REFUSED if the incarnation is
 * no newer one.
 */
export function replacedConfig(config: ClusterConfig, name: string, place: NewPlace): ClusterConfig {
  const before = nodeNamed(config, name);
  const { address, port = before.port, incarnation, ssh } = place;
  const same = before.incarnation === incarnation && before.address === address;
  if (incarnation <= before.incarnation && !same)
    throw new FalconError('MEMBER_REFUSED', `${name} is incarnation ${before.incarnation} already`);
  const fallbacks = place.fallbacks ?? (address === before.address ? before.fallbacks : undefined);
  const now = { ...before, address, fallbacks, port, incarnation, ssh: ssh ?? before.ssh };
  return parseConfig({ ...config, nodes: config.nodes.map((node) => (node === before ? now : node)) });
}

/** Writes falcon.json so that it is the old one or the new one at any instant. Errors: CONFIG_UNREADABLE. */
export function writeConfig(directory: string, config: ClusterConfig): void {
  const path = join(directory, 'falcon.json');
  try {
    replaceFile(path, `${JSON.stringify(config, null, 2)}\n`);
  } catch (error) {
    throw new FalconError('CONFIG_UNREADABLE', messageOf(error), { cause: error });
  }
  keepLastGood({ directory, config });
}

/** As `writeConfig`, off the event loop. */
export async function writeConfigAsync(directory: string, config: ClusterConfig): Promise<void> {
  const text = `${JSON.stringify(config, null, 2)}\n`;
  try {
    await replaceFileAsync(join(directory, 'falcon.json'), text);
  } catch (error) {
    throw new FalconError('CONFIG_UNREADABLE', messageOf(error), { cause: error });
  }
  // As in `keepLastGood`, it is optional.
  await replaceFileAsync(join(directory, lastGoodName), text).catch(() => undefined);
}

/** The node called `name`. Errors: USAGE. */
export function nodeNamed(config: ClusterConfig, name: string): NodeConfig {
  const node = config.nodes.find((candidate) => candidate.name === name);
  if (node === undefined) {
    throw new FalconError(
      'USAGE',
      `no node ${name}; there are ${config.nodes.map((n) => n.name).join(', ')}`,
    );
  }
  return node;
}

function checkSocketPath(directory: string, node: NodeConfig, path: string): void {
  const socket = nodePaths(directory, node.name).adminSocket;
  const length = Buffer.byteLength(socket);
  if (length > bounds.socketPathMaxBytes) {
    invalid(
      path,
      `makes a socket path of ${length} bytes, ${bounds.socketPathMaxBytes} at most: use a shorter directory`,
    );
  }
}

function readBounded(path: string): string {
  let file: number;
  try {
    file = openSync(path, 'r');
  } catch (error) {
    const errno = errnoOf(error);
    if (errno === 'ENOENT' || errno === 'ENOTDIR')
      throw new FalconError('NOT_INITIALISED', `no ${path}`, { cause: error });
    throw new FalconError('CONFIG_UNREADABLE', messageOf(error), { cause: error });
  }
  using _ = onExit(() => closeSync(file));
  try {
    const buffer = new Uint8Array(bounds.configMaxBytes + 1);
    const length = readSync(file, buffer, 0, buffer.length, 0);
    if (length > bounds.configMaxBytes)
      throw new FalconError('CONFIG_UNREADABLE', `${path}: more than ${bounds.configMaxBytes} bytes`);
    return new TextDecoder().decode(buffer.subarray(0, length));
  } catch (error) {
    if (error instanceof FalconError) throw error;
    throw new FalconError('CONFIG_UNREADABLE', `${path}: ${messageOf(error)}`, { cause: error });
  }
}
