/** Compares the repositories, the images and the sites' rights with the model. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { snapshotsIn } from '../../../src/api/archive/snapshot-paths.js';
import { openCluster } from '../../../src/hosts/open-cluster.js';
import { asCommand } from '../../../src/hosts/sessions.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { Catalog } from '../../../src/operations/archive/catalog.js';
import { openPoint } from '../../../src/operations/archive/point-link.js';
import { isRepository } from '../../../src/operations/archive/repository-directory.js';
import { answerRequest } from '../../../src/operations/archive/repository-status.js';
import { readVmPoints } from '../../../src/operations/archive/vm-points.js';
import { Work } from '../../../src/operations/archive/work.js';
import { findReplacement } from '../../../src/operations/lifecycle/replaced.js';
import {
  type Disks,
  type Model,
  type Point,
  type Repository,
  servers,
  type SiteModel,
  undoLabel,
} from './model.js';
import { quiet } from './programs.js';
import type { World } from './world.js';

export function expect(subject: string, found: unknown, wanted: unknown): void {
  if (!isDeepStrictEqual(found, wanted))
    throw new Error(`${subject}: found ${JSON.stringify(found)}, expected ${JSON.stringify(wanted)}`);
}

function expectDisks(subject: string, found: Disks, wanted: Disks): void {
  expect(`the disks of ${subject}`, Object.keys(found), Object.keys(wanted));
  for (const [name, data] of Object.entries(wanted)) {
    const padded = Buffer.concat([data], Math.max(data.length, found[name]!.length));
    if (!padded.equals(found[name]!)) throw new Error(`${subject} has the wrong data in ${name}`);
  }
}

type Stored = Catalog['listed'][number];

function storedIn(directory: string): readonly Stored[] {
  return isRepository(directory) ? new Catalog(directory).listed : [];
}

/** Gives the model's new point the name and the time of the stored one. */
function identify(point: Point, { name, at, timing, label, manifest }: Stored): void {
  point.seen = { name, at, timing, createdAt: manifest!.createdAt };
  if (point.label === undoLabel && label?.startsWith(undoLabel) === true) point.label = label;
}

export class Checker {
  private readonly world: World;
  private readonly model: Model;
  /** By directory: its images when all of its points were last read, and those points. */
  private readonly read = new Map<string, { images: string[]; points: Set<Point> }>();
  private readonly images = new Set<string>();

  constructor(world: World, model: Model) {
    this.world = world;
    this.model = model;
  }

  /** Throws the first difference. */
  async check(): Promise<void> {
    for (const repository of Object.values(this.model.repositories)) await this.checkRepository(repository);
    for (const site of Object.values(this.model.sites)) {
      await this.checkSnapshots(site);
      this.checkImages(site);
      if (site.canRun) await asCommand('check', quiet.say, () => this.checkCommands(site));
    }
    await this.world.endCommand();
  }

  private async checkRepository(repository: Repository): Promise<void> {
    const { name, owner, retention } = repository;
    const directory = this.world.directoryOf(name);
    const state = isRepository(directory) ? answerRequest(directory, {}) : { owner: null, retention: null };
    expect(`the owner of ${name}`, state.owner, owner && this.world.sites[owner.name].cluster);
    expect(`the retention of ${name}`, state.retention, retention);
    const stored = storedIn(directory);
    const added = stored.filter((one) => !repository.points.some(({ seen }) => seen?.name === one.name));
    const expected = repository.points.filter(({ seen }) => seen === undefined);
    expect(`the number of new points in ${name}`, added.length, expected.length);
    for (const [at, point] of expected.entries()) {
      identify(point, added[at]!);
      for (const end of [0, 1])
        repository.expire(
          point.retention,
          repository.points.slice(0, repository.points.indexOf(point) + end),
        );
    }
    expect(
      `the points of ${name}`,
      stored.map((one) => [one.name, one.label]),
      repository.points.map(({ seen, label }) => [seen!.name, label]),
    );
    await this.checkContents(name, directory, repository.points);
  }

  private async checkSnapshots({ name, snapshots }: SiteModel): Promise<void> {
    for (const server of servers) {
      const directory = snapshotsIn(this.world.sites[name].host(server).directory);
      const held = snapshots.filter(({ holders }) => holders.has(server));
      const expected = held.filter(({ seen }) => seen === undefined);
      const stored = storedIn(directory).toSorted((a, b) =>
        a.manifest!.createdAt.localeCompare(b.manifest!.createdAt),
      );
      if (stored.length < held.length) throw new Error(`${server} of ${name} lacks a snapshot`);
      for (const [at, point] of expected.entries()) identify(point, stored.at(at - expected.length)!);
      await this.checkContents(`${server} of ${name}`, directory, held);
    }
  }

  /** A point is read again once any image of its repository has changed. */
  private async checkContents(subject: string, directory: string, points: readonly Point[]): Promise<void> {
    if (points.length === 0) return;
    const stored = storedIn(directory);
    const images = readdirSync(directory)
      .filter((file) => /\.qcow2(\.\d+)?$/.test(file))
      .map((file) => `${file} ${statSync(join(directory, file)).mtimeMs}`);
    const before = this.read.get(subject);
    const known = before?.images.every((one) => images.includes(one)) === true ? before.points : null;
    for (const { seen, disks } of points.filter((point) => known?.has(point) !== true)) {
      const copy = stored.find(({ manifest }) => manifest?.createdAt === seen!.createdAt);
      if (copy === undefined) throw new Error(`${subject} lacks ${seen!.name}`);
      expectDisks(`${copy.name} in ${subject}`, await restore(directory, copy.name), disks);
    }
    this.read.set(subject, { images, points: new Set(points) });
  }

  private checkImages({ name, standby, disks, inSync }: SiteModel): void {
    for (const server of servers) {
      const host = this.world.sites[name].host(server);
      const wanted =
        standby === null ? inSync.includes(server) && disks : standby.hosts.get(server)!.point!.disks;
      if (wanted !== false && wanted !== null) expectDisks(`${server} of ${name}`, host.images, wanted);
      for (const { path } of host.disks) if (existsSync(path)) this.images.add(path);
    }
    expect(
      'deleted images',
      [...this.images].filter((path) => !existsSync(path)),
      [],
    );
  }

  /** What `falcon up` and `falcon points list` find. */
  private async checkCommands(site: SiteModel): Promise<void> {
    const place = openCluster(this.world.sites[site.name].directory);
    expect(`whether ${site.name} is replaced`, (await findReplacement(place)) !== null, site.isReplaced);
    const { points, unread } = await readVmPoints(place);
    expect(
      `the list of ${site.name}`,
      points.map(({ report }) => `${report.createdAt} ${report.label}`).sort(),
      site.points.map(({ seen, label }) => `${seen!.createdAt} ${label}`).sort(),
    );
    expect(
      `the repositories that ${site.name} reports as unread`,
      unread.filter(({ until }) => until !== null).length,
      site.repositories.filter(({ isAway }) => isAway).length,
    );
  }
}

async function restore(directory: string, name: string): Promise<Disks> {
  const place = { target: { ssh: null, directory }, host: null };
  const point = await openPoint(place, name, { work: new Work(() => undefined), warn: quiet.say });
  try {
    const disks: Record<string, Buffer> = {};
    for (const [index, disk] of point.manifest.vm.disks.entries()) {
      const image = (disks[disk.name] = Buffer.alloc(disk.sizeMiB * mebibyte));
      for await (const { start, data } of point.read(index, [{ start: 0, length: image.length }]))
        data?.copy(image, start);
    }
    return disks;
  } finally {
    point.close();
  }
}
