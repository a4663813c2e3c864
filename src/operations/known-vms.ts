/**
 * The VMs known on this machine: those that this user has worked with, and those that have a replica here.
 *
 * The registry is a directory of symbolic links, each named after a cluster. It is only an index. An entry counts while
 * its directory holds that cluster, and a registry that cannot be written costs nothing but the names.
 */
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, readlinkSync, rmSync, symlinkSync } from 'node:fs';
import { homedir } from 'node:os';
import { basename, dirname, join } from 'node:path';

import { type ClusterPlace, openPlace } from '../api/directory/cluster.js';
import { hostedClusters } from '../hosts/unit.js';
import { FalconError } from '../lib/errors.js';
import { namesIn } from '../lib/optional-file.js';

export interface KnownVm {
  readonly cluster: string;
  /** What `--name` gave it, else the name of its directory. */
  readonly name: string;
  readonly directory: string;
}

const clusterPattern = /^([a-z0-9][a-z0-9-]*)-[0-9a-f]{8}$/;
export const unnamed = 'falcon';

/** What the operator calls it, for messages. */
export function nameOfVm({ directory, config }: ClusterPlace): string {
  return vmAt(config.cluster, directory)?.name ?? config.cluster;
}

function registry(): string {
  const { FALCON_REGISTRY: own, XDG_STATE_HOME: state } = process.env;
  return own || join(state || join(homedir(), '.local/state'), 'falcon/vms');
}

/** By name. A replica's own directory is left out if the operator's directory of its cluster is known. */
export function knownVms(hosted = hostedClusters): KnownVm[] {
  const registered = entries().flatMap(({ vm }) => (isCurrent(vm) ? [vm] : []));
  const replicas = namesIn(hosted)
    .flatMap((cluster) => vmAt(cluster, join(hosted, cluster)) ?? [])
    .filter((vm) => isCurrent(vm) && !registered.some(({ cluster }) => cluster === vm.cluster));
  return [...registered, ...replicas].sort(
    (a, b) => a.name.localeCompare(b.name) || a.directory.localeCompare(b.directory),
  );
}

/** Registers the cluster in `directory`, if there is one. Never fails. */
export function rememberVm(directory: string): void {
  try {
    const { directory: real, config } = openPlace(directory);
    if (dirname(real) === hostedClusters) return;
    const place = createHash('sha256').update(real).digest('hex').slice(0, 8);
    const link = join(registry(), `${config.cluster}.${place}`);
    if (existsSync(link)) return;
    forgetStaleVms();
    mkdirSync(registry(), { recursive: true, mode: 0o700 });
    symlinkSync(real, link);
  } catch {
    // The command itself reports what is wrong with the directory.
  }
}

/** Never fails. */
export function forgetStaleVms(): void {
  try {
    for (const { link, vm } of entries()) if (!isCurrent(vm)) rmSync(link, { force: true });
  } catch {
    // A stale entry is skipped wherever it is read.
  }
}

/**
 * The directory that an operator means by `word`: a cluster directory of that path, else the known VM with
 * that name or cluster name. Errors: USAGE if several match.
 */
export function resolveVm(word: string): string {
  if (word.includes('/') || word.startsWith('.') || existsSync(join(word, 'falcon.json'))) return word;
  const found = knownVms().filter((vm) => vm.name === word || vm.cluster === word);
  if (found.length <= 1) return found[0]?.directory ?? word;
  const all = found.map(({ cluster, directory }) => `${cluster} in ${directory}`);
  throw new FalconError('USAGE', `${word} names several VMs: ${all.join(', ')}`);
}

function entries(): { readonly link: string; readonly vm: KnownVm }[] {
  return namesIn(registry()).flatMap((name) => {
    const link = join(registry(), name);
    try {
      const vm = vmAt(/^(.*)\.[0-9a-f]{8}$/.exec(name)?.[1] ?? '', readlinkSync(link));
      return vm === null ? [] : [{ link, vm }];
    } catch {
      return [];
    }
  });
}

function vmAt(cluster: string, directory: string): KnownVm | null {
  const name = clusterPattern.exec(cluster)?.[1];
  if (name === undefined) return null;
  return { cluster, name: name === unnamed ? ownName(directory) : name, directory };
}

/** A host's directory is named after the cluster, so the name that the operator's has is recorded. */
function ownName(directory: string): string {
  const recorded = /"vmName":\s*"([\w.-]+)"/.exec(configText(directory))?.[1];
  return recorded !== undefined && clusterPattern.test(basename(directory)) ? recorded : basename(directory);
}

function isCurrent({ cluster, directory }: KnownVm): boolean {
  return configText(directory).includes(`"${cluster}"`);
}

/** It is not parsed: a VM keeps its name after a typo in the file. */
function configText(directory: string): string {
  try {
    return readFileSync(join(directory, 'falcon.json'), 'utf8');
  } catch {
    return '';
  }
}
