/**
 * The programs and files that other hosts may name in a VM's configuration on this one. Without such a limit,
 * any host that can send a configuration could run any program as root, and give a guest any disk.
 */
import { dirname, isAbsolute, resolve } from 'node:path';

import { FalconError } from '../../lib/errors.js';
import { readText } from '../../lib/forced-file.js';
import { type ArchiveTarget, formatTarget } from '../archive/target.js';
import { bootDirectory, type ClusterPlace, disksFolder } from '../directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../config/config.js';
import { requireSameRole } from '../config/peer-config.js';

export const allowedPathsFile = process.env['FALCON_ALLOWED_PATHS'] ?? '/etc/falcon/allowed-paths';

export interface Named {
  /** Like `guard.notify[0]`. */
  readonly field: string;
  readonly path: string;
}

/** They may begin with a slash, and are no paths of the host. */
const notOfHost = /^(guard\.service\.path|vm\.append|vm\.disks\[\d+\]\.serial|output\..*)$/;

/** A directory that is allowed for disks may be writable by others, so each of these needs an entry of its own. */
const programs = ['vm.qemu', 'guard.notify[0]', 'guard.service.command[0]'];

export class AllowedPaths {
  private readonly entries: readonly string[];

  /** An entry that ends in a slash allows all data below it. */
  constructor(entries: readonly string[]) {
    this.entries = entries;
  }

  /** null: the host has no such file. Errors: CONFIG_UNREADABLE. */
  static read(file = allowedPathsFile): AllowedPaths | null {
    const text = readText(file);
    if (text === null) return null;
    const lines = text.split('\n').map((line) => line.trim());
    const entries = lines.filter((line) => line !== '' && !line.startsWith('#'));
    const relative = entries.find((entry) => !isAbsolute(entry.replace(/^[^/]+:\//, '/')));
    if (relative !== undefined)
      throw new FalconError('CONFIG_UNREADABLE', `${file}: ${JSON.stringify(relative)} is no absolute path`);
    return new AllowedPaths(entries);
  }

  /** Errors: HOST_RESTRICTED. */
  require({ field, path }: Named): void {
    const covers = (entry: string): boolean =>
      entry.endsWith('/') && !programs.includes(field) ? path.startsWith(entry) : path === entry;
    if (path !== resolve(path) || !this.entries.some(covers))
      throw new FalconError('HOST_RESTRICTED', `${path} is not in ${allowedPathsFile}`, { path: field });
  }

  /** Of backups. One on another machine is listed as it is given, such as `backup@vault:/srv/falcon/`. */
  allowsTarget(target: ArchiveTarget): boolean {
    const text = formatTarget(target);
    return this.entries.some((entry) => (entry.endsWith('/') ? text.startsWith(entry) : text === entry));
  }

  /** What `before` has in the same field stays allowed: the host's own operator has put it there. Errors: HOST_RESTRICTED. */
  requireConfig(place: ClusterPlace, before: ClusterConfig | null): void {
    if (before !== null) requireSameRole(before, place.config);
    for (const named of newPaths(place, before)) this.require(named);
  }
}

/** The paths outside the cluster's directory that `next` adds. */
export function addedPaths({ directory, config }: ClusterPlace, next: ClusterConfig): Named[] {
  return newPaths({ directory, config: next }, config);
}

/**
 * For a change of the VM's shape. On a host without a list, `isVouchedFor` decides on each path. Errors: HOST_RESTRICTED,
 * CONFIG_UNREADABLE.
 */
export function requireAllowedChange(
  place: ClusterPlace,
  next: ClusterConfig,
  isVouchedFor: (named: Named) => boolean,
): void {
  const list = AllowedPaths.read();
  requireSameRole(place.config, next);
  for (const named of addedPaths(place, next))
    if (list !== null || !isVouchedFor(named)) (list ?? new AllowedPaths([])).require(named);
}

function newPaths(place: ClusterPlace, before: ClusterConfig | null): Named[] {
  const kept = before === null ? [] : pathsOf(before);
  return pathsOf(place.config).filter((named) => {
    const same = (one: Named): boolean => listOf(one) === listOf(named) && one.path === named.path;
    const isKept = kept.some(same) && useOf(place.config, named) === useOf(before, named);
    return !isKept && !isOwn(place, named);
  });
}

/** The field, without the index of a disk, which changes when an earlier disk is removed. */
function listOf({ field }: Named): string {
  return field.replace(/^(nodes\[\d+\]\.disks)\[\d+\]$/, '$1');
}

/** Every absolute path, so that a field that is added later is limited too. */
function pathsOf(value: unknown, field = ''): Named[] {
  if (typeof value === 'string')
    return isAbsolute(value) && !notOfHost.test(field) ? [{ field, path: value }] : [];
  if (Array.isArray(value)) return value.flatMap((item, index) => pathsOf(item, `${field}[${index}]`));
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([key, item]) =>
    pathsOf(item, field === '' ? key : `${field}.${key}`),
  );
}

/** A program that stays must keep its arguments, since it may be a shell. A disk must stay on its host. */
function useOf(config: ClusterConfig | null, { field }: Named): string | null {
  const node = /^nodes\[(\d+)\]/.exec(field)?.[1];
  if (node !== undefined) return config?.nodes[Number(node)]?.address ?? null;
  if (field.startsWith('guard.notify')) return JSON.stringify(config?.guard.notify);
  return field.startsWith('guard.service.command') ? JSON.stringify(config?.guard.service.command) : null;
}

/** Data in the cluster's own directory. The sender supplies those files, so none of them may be a program. */
function isOwn({ directory, config }: ClusterPlace, { field, path }: Named): boolean {
  if (path !== resolve(path)) return false;
  if (field === 'vm.kernel' || field === 'vm.initrd') return dirname(path) === bootDirectory(directory);
  const inNode = (node: NodeConfig): boolean =>
    dirname(path) === resolve(disksFolder({ directory, config }, node));
  return /^nodes\[\d+\]\.disks\[/.test(field) && config.nodes.some(inNode);
}
