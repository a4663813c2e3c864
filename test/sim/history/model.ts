/** What the manual promises of a VM's history, without files, hosts' records or chains. */
import { mebibyte } from '../../../src/lib/disks.js';
import { expired, longerOf, type Retention, type Timed } from '../../../src/operations/archive/retention.js';
import type { HostName } from './site.js';
import type { RepositoryName, SiteName } from './world.js';

/** By name. A real disk may be larger, since none shrinks, and has zeros there. */
export type Disks = Readonly<Record<string, Buffer>>;

export const servers: readonly HostName[] = ['h1', 'h2'];
/** For an undo point, until the checker has seen its name. */
export const undoLabel = 'before-revert-';

export interface Point {
  label: string | null;
  readonly disks: Disks;
  readonly step: number;
  /** Of the scheduled backup that has stored it, and that prunes before and after. */
  readonly retention: Retention | null;
  /** The servers that have it, if it is in a site's own repository. */
  readonly holders: Set<HostName>;
  /** The checker notes what the clock has made of it. */
  seen?: Timed & { readonly name: string; readonly createdAt: string };
}

export class Repository {
  readonly name: RepositoryName;
  points: Point[] = [];
  owner: SiteModel | null = null;
  term = 0;
  retention: Retention | null = null;
  isAway = false;

  constructor(name: RepositoryName) {
    this.name = name;
  }

  giveTo(site: SiteModel): void {
    if (this.owner !== site) this.term++;
    this.owner = site;
  }

  /** Among `points`, which were all seen. test/unit/retention.test.ts covers the arithmetic. */
  expire(retention: Retention | null, points = this.points): void {
    if (retention === null || points.length === 0) return;
    const timed = points.map((point) => ({ ...point.seen!, problem: null, point }));
    const gone = expired(timed, retention).map(({ point }) => point);
    this.points = this.points.filter((point) => point.label !== null || !gone.includes(point));
  }
}

/** What a standby's host has learned at its last update. */
export interface Followed {
  readonly point: Point | null;
  readonly term: number;
  readonly retention: Retention | null;
}

export class SiteModel {
  readonly name: SiteName;
  /** null: it has never run. */
  disks: Disks | null = null;
  /** The disk that the next boot adds. */
  pending: string | null = null;
  /** The servers that have `disks`. The first has served last. */
  inSync: HostName[] = ['h1'];
  readonly away = new Set<HostName>();
  isLost = false;
  /** Its own repository. */
  snapshots: Point[] = [];
  schedule: Repository | null = null;
  retention: Retention | null = null;
  /** With the step in which each schedule has ended. */
  readonly former = new Map<Repository, number>();
  /** The term that it knew when it was promoted without its repository; null: it has no claim. */
  claim: number | null = null;
  knowsSuccessor = false;
  /** The newest point of its schedule holds what a revert has discarded. */
  owesPoint = false;
  standby: { readonly of: Repository; readonly hosts: Map<HostName, Followed> } | null = null;

  constructor(name: SiteName) {
    this.name = name;
  }

  get upServers(): HostName[] {
    return servers.filter((host) => !this.away.has(host));
  }

  get canRun(): boolean {
    return this.disks !== null && this.standby === null && !this.isLost;
  }

  /** As far as it knows, or can learn now. */
  get isReplaced(): boolean {
    const { schedule, claim } = this;
    if (schedule === null || schedule.isAway) return this.knowsSuccessor;
    return schedule.owner !== this && (claim === null || schedule.term > claim);
  }

  /** The longer of the repository's and its own. */
  get scheduledRetention(): Retention | null {
    return longerOf(this.schedule!.retention, this.retention);
  }

  /** Its present and former ones. */
  get repositories(): Repository[] {
    return [...this.former.keys(), ...(this.schedule === null ? [] : [this.schedule])];
  }

  /** The VM's list. */
  get points(): Point[] {
    const stored = this.repositories.flatMap(({ isAway, points }) => (isAway ? [] : points));
    return [...this.snapshots, ...stored];
  }

  canStoreIn(repository: Repository | null): boolean {
    return repository === null || (!repository.isAway && repository.owner === this);
  }

  /** null: in its own repository. */
  store(repository: Repository | null, point: Omit<Point, 'disks' | 'holders'>): void {
    const stored = { ...point, disks: this.disks!, holders: new Set(this.upServers) };
    (repository?.points ?? this.snapshots).push(stored);
    if (repository === this.schedule) this.owesPoint = false;
    if (repository === null) this.copySnapshots();
  }

  copySnapshots(): void {
    for (const { holders } of this.snapshots)
      if (this.upServers.some((host) => holders.has(host)))
        for (const host of this.upServers) holders.add(host);
  }

  setSchedule(next: Repository | null, retention: Retention | null, step: number): void {
    if (this.schedule !== null) this.former.set(this.schedule, step);
    if (next !== null) this.former.delete(next);
    if (next !== this.schedule) this.owesPoint = false;
    [this.schedule, this.retention, this.knowsSuccessor] = [next, retention, false];
  }

  /** Returns whether it serves. */
  boot(): boolean {
    this.knowsSuccessor = this.isReplaced;
    if (this.schedule?.isAway === false) {
      if (!this.knowsSuccessor) this.schedule.giveTo(this);
      this.claim = null;
    }
    if (this.knowsSuccessor) return false;
    if (this.pending !== null) this.disks = { ...this.disks, [this.pending]: Buffer.alloc(mebibyte) };
    this.pending = null;
    this.inSync = [...new Set([...this.inSync, ...servers])].filter((host) => !this.away.has(host));
    return true;
  }
}

export class Model {
  readonly sites = { a: new SiteModel('a'), b: new SiteModel('b') } as const;
  readonly repositories = { vault: new Repository('vault'), share: new Repository('share') } as const;
  step = 0;

  otherThan(site: SiteModel): SiteModel {
    return site.name === 'a' ? this.sites.b : this.sites.a;
  }
}
