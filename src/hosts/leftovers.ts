/** What former members of a cluster have left on this machine. */
import { existsSync, readdirSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { type ClusterPlace, disksFolder, openLastGood } from '../api/directory/cluster.js';
import { says } from '../lib/processes.js';
import { hostedClusters } from './unit.js';

export interface Leftover {
  readonly path: string;
  /** Allocated, so without the holes of disk images. */
  readonly bytes: number;
}

export interface Leftovers {
  /** The directory of a replica that has not been put aside, and whose daemon may run; null: there is none. */
  readonly replica: string | null;
  readonly data: readonly Leftover[];
}

export function leftoversOf(cluster: string, hosted = hostedClusters): Leftovers {
  const aside = pathsLike(join(hosted, `.${cluster}`), /^\.(removed-\d+|replaced)$/);
  const replica = join(hosted, cluster);
  return {
    replica: existsSync(join(replica, 'falcon.json')) ? replica : null,
    data: [...new Set([...aside, ...aside.flatMap(storedApart)])].map(measured),
  };
}

/** Of members that ran on this machine, in the operator's directory. */
export function leftoversIn({ directory, config }: ClusterPlace, node: string): Leftover[] {
  const folders = config.nodes.flatMap(({ storage }) =>
    storage === undefined ? [] : pathsLike(join(storage, `${config.cluster}-${node}`), /^(\.|$)/),
  );
  return [...new Set([...pathsLike(join(directory, node), /^\.removed-\d+$/), ...folders])].map(measured);
}

/** Those that begin with `stem`, and whose rest matches `suffix`. */
function pathsLike(stem: string, suffix: RegExp): string[] {
  const [folder, start] = [dirname(stem), basename(stem)];
  return (existsSync(folder) ? readdirSync(folder) : [])
    .filter((name) => name.startsWith(start) && suffix.test(name.slice(start.length)))
    .map((name) => join(folder, name));
}

/** The images on `nodes[].storage` that were put aside with a replica's directory. */
function storedApart(directory: string): string[] {
  try {
    const place = openLastGood(directory);
    return place.config.nodes
      .filter(({ name, storage }) => storage !== undefined && existsSync(join(directory, name)))
      .flatMap((node) => pathsLike(disksFolder(place, node), /^\.removed-\d+$/));
  } catch {
    // The directory itself is still listed.
    return [];
  }
}

function measured(path: string): Leftover {
  return { path, bytes: parseInt(says('du', '--summarize', '--block-size=1', '--', path) ?? '0') };
}
