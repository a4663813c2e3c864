/** All that is known of a repository's points without reading their images. It reads each manifest once, and no damaged file makes it fail. */
import { lstatSync, readdirSync, type Stats } from 'node:fs';
import { join } from 'node:path';

import { backingOf } from '../../adapters/archive/qcow2-layer.js';
import { type BackupManifest, manifestSuffix } from '../../api/archive/manifest.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { sectorBytes } from '../../lib/file-kinds.js';
import { byName, checksumFault, type ExpectedFile, sizeFault } from './archive-files.js';
import { deriveTimings } from './derived-timing.js';
import {
  type Check,
  type Checks,
  damagedSuffix,
  expiredSuffix,
  labelInfix,
  readChecks,
} from './point-records.js';
import { awaitedBy, manifestOf, type PointChoice, pointOfName, timeOfName, trimmedText } from './points.js';
import type { Layer } from './prune-plan.js';
import { isOwnPoint, type Owner, ownerOf } from './repository-directory.js';
import { firstTiming, repositoryTime, type Timed } from './retention.js';

export interface PointFile extends ExpectedFile {
  /** The name of its point. */
  readonly point: string;
  /** Hard links to one file have the same. */
  readonly identity: string;
  readonly roomBytes: number;
  /** null: it is missing. */
  readonly status: Stats | null;
}

interface Found extends Timed {
  readonly name: string;
  /** Its first image. */
  readonly file: string;
  /** What follows its name in the names of the directory, whoever has made those files. */
  readonly suffixes: readonly string[];
  /** null, with the reason in `unreadable`: nothing proves that the point is this repository's. */
  readonly manifest: BackupManifest | null;
  readonly unreadable: string | null;
  /** It is another backup, or a lone file with a point's name. */
  readonly foreign: boolean;
  readonly files: readonly PointFile[];
}

type Untimed = Omit<Found, 'timing'>;

export interface Point extends Found, Layer {
  readonly disks: readonly PointFile[];
  readonly label: string | null;
  /** Why it cannot be restored; null: nothing is known. */
  readonly problem: string | null;
}

interface ChainState {
  readonly fault: string | null;
  readonly awaited: readonly string[];
}

export class Catalog {
  readonly directory: string;
  /** In the order in which they were made, with the expired ones. */
  readonly all: readonly Point[];
  readonly listed: readonly Point[];
  private readonly suffixes = new Map<string, string[]>();
  private readonly found: ReadonlyMap<string, Found>;
  private readonly links = new Map<string, PointFile[]>();
  private readonly damaged = new Set<string>();
  private readonly damagedPaths: ReadonlySet<string>;
  private readonly chains = new Map<PointFile, ChainState>();
  private readonly checks = new Map<string, Checks>();

  /** `damagedPaths`: for damage that may have no marker. Errors: BACKUP_INVALID if it is no repository. */
  constructor(directory: string, damagedPaths: Iterable<string> = []) {
    this.damagedPaths = new Set(damagedPaths);
    this.directory = directory;
    const owner = ownerOf(directory);
    for (const name of readdirSync(directory).sort()) {
      const point = pointOfName(name);
      if (point !== null) append(this.suffixes, point, name.slice(point.length));
    }
    const read: Untimed[] = [];
    for (const [name, suffixes] of this.suffixes)
      if (['', manifestSuffix, expiredSuffix].some((suffix) => suffixes.includes(suffix)))
        read.push(readPoint({ name, file: join(directory, name), suffixes }, owner));
    const found = withTimings(read).sort((a, b) => repositoryTime(a) - repositoryTime(b));
    this.found = new Map(found.map((point) => [point.name, point]));
    for (const file of found.flatMap(({ files }) => files)) {
      append(this.links, file.identity, file);
      const isMarked = this.suffixes.get(file.point)!.includes(`${file.suffix}${damagedSuffix}`);
      if (isMarked || this.damagedPaths.has(file.path)) this.damaged.add(file.identity);
    }
    this.all = found.map((point, index) => this.judge(point, found[index - 1]));
    this.listed = this.all.filter(({ expired }) => !expired);
  }

  /** Reads the directory again, and remembers damage that may have no marker. `damaged`: identities of further files. */
  reloaded(damaged: Iterable<string> = []): Catalog {
    const files = [...damaged].flatMap((identity) => this.links.get(identity) ?? []);
    return new Catalog(this.directory, [...this.damagedPaths, ...files.map(({ path }) => path)]);
  }

  /** Without `choice` the one that was made last. Only its name chooses a foreign one. Errors: BACKUP_INVALID, USAGE. */
  choose(choice?: PointChoice): Point {
    const { directory } = this;
    const isCalled = ({ name, label }: Point): boolean => name === choice || label === choice;
    const listed = this.listed.filter((point) => !point.foreign || isCalled(point));
    if (listed.length === 0) throw new FalconError('BACKUP_INVALID', `${directory} has no point yet`);
    if (choice === undefined) return listed.at(-1)!;
    const byTime = listed.toSorted((a, b) => a.at - b.at);
    const point = byTime.findLast((one) => (typeof choice === 'string' ? isCalled(one) : one.at <= choice));
    if (point !== undefined) return point;
    if (typeof choice === 'string')
      throw new FalconError('USAGE', `${directory} has no point ${choice}; see falcon points list`);
    throw new FalconError(
      'USAGE',
      `the oldest point of ${directory} is from ${new Date(byTime[0]!.at).toISOString()}`,
    );
  }

  /** Whether a file begins with this name, or an overlay refers to it. */
  isTaken(name: string): boolean {
    return this.suffixes.has(name) || this.all.some(({ parents }) => parents.includes(name));
  }

  backingOf({ parent, suffix }: PointFile): PointFile | undefined {
    return this.found.get(parent ?? '')?.files.find((file) => file.suffix === suffix);
  }

  /** The files, then their backing files as far as the manifests lead, each once. */
  withBacking(files: readonly PointFile[]): PointFile[] {
    const all = new Set(files);
    for (const file of all) all.add(this.backingOf(file) ?? file);
    return [...all];
  }

  /** All names of the file. */
  linksOf({ identity }: PointFile): readonly PointFile[] {
    return this.links.get(identity)!;
  }

  /** What is known to be wrong with the file itself. */
  faultOf(file: PointFile): string | null {
    return sizeFault(file, file.status) ?? (this.damaged.has(file.identity) ? checksumFault(file) : null);
  }

  checkOf({ point, suffix, sha256 }: PointFile): Check | null {
    if (!this.checks.has(point)) this.checks.set(point, readChecks(join(this.directory, point)));
    const check = this.checks.get(point)![suffix];
    return check?.sha256 === sha256 ? check : null;
  }

  /** Points are judged oldest first, so this finds the backing file's result at once. */
  chainState(file: PointFile): ChainState {
    const known = this.chains.get(file);
    if (known !== undefined) return known;
    this.chains.set(file, { fault: `${file.path} is its own backing file`, awaited: [] });
    const backing = this.backingOf(file);
    const below =
      backing === undefined ? { fault: this.whyNoBacking(file), awaited: [] } : this.chainState(backing);
    const state = {
      fault: this.faultOf(file) ?? below.fault,
      awaited: awaitedBy(file.point, file, below.awaited),
    };
    this.chains.set(file, state);
    return state;
  }

  private whyNoBacking({ path, parent, suffix }: PointFile): string | null {
    if (parent === undefined) return null;
    return (
      this.found.get(parent)?.unreadable ??
      `${path} needs ${join(this.directory, parent)}${suffix}, which is missing`
    );
  }

  private judge(point: Found, previous: Found | undefined): Point {
    const { manifest, files, suffixes } = point;
    const disks = files.slice(0, manifest?.vm.disks.length);
    const problems = files.map((file) => {
      const { fault, awaited } = this.chainState(file);
      return fault ?? (awaited.length > 0 ? trimmedText(file.path) : null);
    });
    return {
      ...point,
      disks,
      label: suffixes.find((suffix) => suffix.startsWith(labelInfix))?.slice(labelInfix.length) ?? null,
      expired: suffixes.includes(expiredSuffix),
      parents: this.parentsOf(point, previous),
      bytes: disks.reduce((sum, { roomBytes }) => sum + roomBytes, 0),
      intact: manifest !== null && disks.every((disk) => this.faultOf(disk) === null),
      complete: manifest !== null && disks.every((_disk, index) => problems[index] === null),
      problem: point.unreadable ?? problems.find((problem) => problem !== null) ?? null,
    };
  }

  /** A point that is away or unreadable may come back, and then needs the one before it. */
  private parentsOf(point: Found, previous: Found | undefined): string[] {
    const named =
      point.manifest === null ? parentsByHeaders(point) : point.files.flatMap(({ parent }) => parent ?? []);
    const isAway = (name: string): boolean => this.found.get(name)?.manifest == null;
    const proximity = (name: string): number =>
      isAway(name) ? Number.MAX_VALUE : repositoryTime(this.found.get(name)!);
    const isUnknown = point.manifest === null && !point.foreign && named.length === 0;
    const assumed = previous !== undefined && (isUnknown || named.some(isAway)) ? [previous.name] : [];
    return [...new Set([...named, ...assumed])].sort((a, b) => proximity(b) - proximity(a));
  }
}

function append<T>(lists: Map<string, T[]>, key: string, item: T): void {
  if (!lists.has(key)) lists.set(key, []);
  lists.get(key)!.push(item);
}

/** `points`: by name. One without a manifest stays behind the previous one. */
function withTimings(points: readonly Untimed[]): Found[] {
  const timings = deriveTimings(
    points.flatMap(({ at, manifest }) => {
      if (manifest === null) return [];
      const parent = manifest.files[0]?.parent;
      return { at, timing: manifest.timing, parentAt: parent === undefined ? undefined : timeOfName(parent) };
    }),
  );
  let timing = firstTiming;
  return points.map((point) => {
    timing = timings.get(point.at) ?? { ...firstTiming, aheadMs: timing.aheadMs };
    return { ...point, timing };
  });
}

function readPoint(names: Pick<Found, 'name' | 'file' | 'suffixes'>, owner: Owner): Untimed {
  const { name, file } = names;
  const at = timeOfName(name);
  const unproven = (unreadable: string, foreign: boolean): Untimed => ({
    ...names,
    at,
    manifest: null,
    unreadable,
    foreign,
    files: [],
  });
  let manifest: BackupManifest;
  try {
    manifest = manifestOf(file);
  } catch (error) {
    return unproven(asFalconError(error).detail, names.suffixes.join() === '');
  }
  if (!isOwnPoint(owner, manifest))
    return unproven(`${file} is a backup of ${manifest.cluster} that was not made in this repository`, true);
  const files = manifest.files.map((one): PointFile => {
    const path = `${file}${one.suffix}`;
    const status = statusOf(path);
    const identity = status !== null && status.nlink > 1 ? `${status.ino} ${one.sha256}` : path;
    const roomBytes =
      status === null ? 0 : one.trimmed === undefined ? status.size : status.blocks * sectorBytes;
    return { ...one, path, point: name, status, identity, roomBytes };
  });
  return { ...names, at, manifest, unreadable: null, foreign: false, files };
}

function statusOf(path: string): Stats | null {
  try {
    return lstatSync(path);
  } catch {
    return null;
  }
}

function parentsByHeaders({ file, suffixes }: Found): string[] {
  const images = suffixes.filter((suffix) => /^(\.\d+)?$/.test(suffix));
  return images.flatMap((suffix) => {
    try {
      return pointOfName(backingOf(byName(`${file}${suffix}`)) ?? '') ?? [];
    } catch {
      return [];
    }
  });
}
