/**
 * Removes a cluster's files from this machine. It follows no link, enters no other file system, and keeps every file
 * that the configuration names as the user's. falcon.json goes last, so an interrupted removal can be repeated.
 */
import { existsSync, lstatSync, readdirSync, realpathSync, rmdirSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { snapshotsIn } from '../api/archive/snapshot-paths.js';
import {
  bootDirectory,
  type ClusterPlace,
  diskPlaces,
  disksFolder,
  mediaDirectory,
  nodePaths,
} from '../api/directory/cluster.js';
import { errnoOf, FalconError, messageOf } from '../lib/errors.js';
import { renameAside } from '../lib/rename-aside.js';
import { isNodeFile } from '../state/node-files.js';
import { hostedClusters } from './unit.js';

/** Returns the paths that stay. The replicas have been stopped. Errors: DESTROY_FAILED. */
export function removeClusterFiles(place: ClusterPlace): string[] {
  const { directory, config } = place;
  try {
    const removal = new Removal(place);
    // First, so that no replica can start on what is left.
    rmSync(join(directory, 'secret'), { force: true });
    for (const node of config.nodes)
      if (node.storage !== undefined && existsSync(nodePaths(directory, node.name).directory))
        removal.removeImages(disksFolder(place, node), `${config.cluster}-${node.name}.`);
    for (const name of readdirSync(directory)) {
      const path = join(directory, name);
      const isNode = config.nodes.some((node) => name.replace(/\.replaced-\d+$/, '') === node.name);
      if (isNode || isClusterFile(directory, path)) removal.remove(path);
      else if (path === snapshotsIn(directory)) removal.keepSnapshots(path);
      else if (name !== 'falcon.json') removal.kept.add(path);
    }
    rmSync(join(directory, 'falcon.json'), { force: true });
    removeIfEmpty(directory);
    return [...removal.kept];
  } catch (error) {
    throw new FalconError('DESTROY_FAILED', messageOf(error), { cause: error });
  }
}

function isClusterFile(directory: string, path: string): boolean {
  const own =
    /^((launch|command)\.lock|(secret(\.accepted|\.retired)?|restored\.json|falcon\.json\.last-good)(\.new-\d+)?|falcon\.json\.new-\d+)$/;
  return own.test(basename(path)) || [mediaDirectory(directory), bootDirectory(directory)].includes(path);
}

/** The disks that the configuration names and Falcon did not place, on the node's host. */
export function userDisks(place: ClusterPlace, name: string): string[] {
  return place.config.nodes
    .filter((node) => node.name === name)
    .flatMap((node) => {
      const defaults = diskPlaces(place, { ...node, disks: [] }).map(({ path }) => path);
      return node.disks.filter((path, index) => path !== defaults[index]);
    });
}

class Removal {
  readonly kept = new Set<string>();
  /** With links resolved. */
  private readonly spared: ReadonlySet<string>;
  /** Names of the files that Falcon makes in a node's `disks`. */
  private readonly images: ReadonlySet<string>;
  private readonly directory: string;

  constructor(place: ClusterPlace) {
    const { directory, config } = place;
    const { vm, nodes } = config;
    const places = nodes.flatMap((node) => diskPlaces(place, { ...node, disks: [] }));
    const links = places
      .map(({ path }) => path)
      .filter((path) => existsSync(path) && lstatSync(path).isSymbolicLink());
    const programs = vm.kind === 'qemu' ? [vm.kernel, vm.initrd, vm.qemu] : [];
    const named = [
      ...nodes.flatMap(({ name }) => userDisks(place, name)),
      ...links,
      ...programs
        .filter((path) => path !== null)
        .filter((path) => dirname(path) !== bootDirectory(directory)),
    ];
    this.directory = directory;
    this.spared = new Set(named.filter((path) => existsSync(path)).map((path) => realpathSync(path)));
    this.images = new Set(
      places
        .flatMap(({ path, beside }) => [
          path,
          beside,
          `${beside}.digests`,
          `${beside}.journal`,
          `${beside}.intents`,
          `${beside}.redo`,
        ])
        .map((path) => basename(path)),
    );
  }

  remove(path: string): void {
    const found = lstatSync(path, { throwIfNoEntry: false });
    if (found === undefined) return;
    if (found.isSymbolicLink() && existsSync(path)) this.kept.add(realpathSync(path));
    if (this.isForeign(path) || found.isBlockDevice() || found.isCharacterDevice()) this.kept.add(path);
    else if (!found.isDirectory()) rmSync(path, { force: true });
    else if (found.dev !== lstatSync(dirname(path)).dev && !this.mayBeMounted(path)) this.kept.add(path);
    else {
      for (const name of readdirSync(path)) this.remove(join(path, name));
      removeIfEmpty(path);
    }
  }

  /** Of a node's folder on other storage. `earlier`: how the names of its predecessors' folders begin. They stay. */
  removeImages(folder: string, earlier: string): void {
    const storage = dirname(folder);
    const siblings = existsSync(storage) ? readdirSync(storage) : [];
    for (const name of siblings)
      if (name.startsWith(earlier) && name !== basename(folder)) this.kept.add(join(storage, name));
    if (lstatSync(folder, { throwIfNoEntry: false })?.isDirectory() !== true) return;
    for (const path of readdirSync(folder).map((name) => join(folder, name))) {
      if (this.images.has(basename(path)) && !this.spared.has(path) && lstatSync(path).isFile()) rmSync(path);
      else this.kept.add(path);
    }
    removeIfEmpty(folder);
  }

  /** On a host they leave the cluster's directory, which a later VM of the same name needs. A witness has only their index. */
  keepSnapshots(repository: string): void {
    const names = lstatSync(repository).isDirectory() ? readdirSync(repository) : null;
    if (names?.every((name) => /^\.(falcon-index\.json|index-lock)$/.test(name)) === true)
      return rmSync(repository, { recursive: true });
    const isHosted =
      dirname(this.directory) === hostedClusters &&
      lstatSync(repository).dev === lstatSync(hostedClusters).dev;
    const aside = join(hostedClusters, `.${basename(this.directory)}.snapshots`);
    this.kept.add(isHosted ? renameAside(repository, aside) : repository);
  }

  private isForeign(path: string): boolean {
    const parent = dirname(path);
    if (this.spared.has(path)) return true;
    if (parent === mediaDirectory(this.directory)) return !/^([0-9a-f]{64}|partial-.*)$/.test(basename(path));
    if (this.depth(path) === 2 && this.isNodeFolder(parent)) return !isNodeFile(basename(path));
    return basename(parent) === 'disks' && this.depth(path) === 3 && !this.images.has(basename(path));
  }

  private isNodeFolder(folder: string): boolean {
    return ![mediaDirectory(this.directory), bootDirectory(this.directory)].includes(folder);
  }

  /** A node's directory, its log and its disks may each have a file system of their own. */
  private mayBeMounted(path: string): boolean {
    return this.depth(path) === 1 || (this.depth(path) === 2 && ['wal', 'disks'].includes(basename(path)));
  }

  private depth(path: string): number {
    return path.slice(this.directory.length).split('/').length - 1;
  }
}

function removeIfEmpty(directory: string): void {
  try {
    rmdirSync(directory);
  } catch (error) {
    if (!['ENOTEMPTY', 'EBUSY', 'EEXIST'].includes(errnoOf(error) ?? '')) throw error;
  }
}
