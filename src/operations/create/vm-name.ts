/** The name of a new VM. Commands find a VM by its name, so a second VM with the same one would break them for both. */
import { basename, resolve } from 'node:path';

import { type ClusterConfig, vmName } from '../../api/config/config.js';
import { FalconError } from '../../lib/errors.js';
import { knownVms, unnamed } from '../known-vms.js';
import type { Output } from '../output.js';

const idChars = '-01234567'.length;
const nameMaxChars = 20;
/** Of the names that only other commands have reserved. */
const namesTriedMax = 50;

/** What is left of `text` as the first part of a cluster's name. */
export function clusterNameOf(text: string): string {
  const name = text
    .toLowerCase()
    .replaceAll(/[^a-z0-9]+/g, '-')
    .slice(0, nameMaxChars);
  return name.replaceAll(/^-|-$/g, '') || 'vm';
}

export interface Naming {
  readonly directory: string;
  /** The first part of the cluster's name. With `unnamed` the VM is called as its directory. */
  readonly name: string;
  /** The operator has typed it. */
  readonly isTyped: boolean;
  /** Of the VMs on its hosts. */
  readonly hosted: readonly string[];
  /** Reserves a name on its hosts; false: it is taken there. */
  readonly reserve: (name: string) => Promise<boolean>;
}

/**
 * Returns the first part of the cluster's name. A name in use gives way to the directory's, with a number if needed.
 * Errors: CLUSTER_EXISTS for a typed name that is in use, USAGE, those of `reserve`.
 */
export async function freeName(
  { directory, name, isTyped, hosted, reserve }: Naming,
  { say }: Output,
): Promise<string> {
  const own = basename(resolve(directory));
  const wanted = name === unnamed ? own : name;
  // A directory that is in use has an error of its own.
  const known = knownVms().filter((vm) => vm.directory !== resolve(directory));
  const taken = new Set([...known.map((vm) => vm.name), ...hosted]);
  const isFree = async (one: string): Promise<boolean> => !taken.has(one) && (await reserve(one));
  if (await isFree(wanted)) return name;
  const holder = known.find((vm) => vm.name === wanted)?.directory;
  const text = `${wanted} is the name of ${holder === undefined ? 'a VM on these hosts' : `the VM in ${holder}`}`;
  if (isTyped && name !== unnamed) throw new FalconError('CLUSTER_EXISTS', `${text}; pass another --name`);
  const stem = clusterNameOf(own);
  let free = stem;
  for (let number = 2; free === unnamed || !(await isFree(free)); number++) {
    if (number > taken.size + namesTriedMax)
      throw new FalconError(
        'USAGE',
        `no name like ${stem} is free on these hosts; are two of them one machine?`,
      );
    free = `${stem}-${number}`;
  }
  say(`${text}, so this one is called ${free}`);
  return free;
}

/** A host's directory is named after the cluster, so the name of the operator's directory is recorded. */
export function withVmName(config: ClusterConfig, directory: string): ClusterConfig {
  const { data } = vmName.safeParse(basename(resolve(directory)));
  const isNeeded =
    config.nodes.some(({ ssh }) => ssh !== null) && config.cluster.slice(0, -idChars) === unnamed;
  return isNeeded && data !== undefined ? { ...config, vmName: data } : config;
}
