/** Each step runs the real operation, and changes the model as the manual specifies. draw.ts has their words and preconditions. */
import { owesBackup } from '../../../src/guest/schedule.js';
import { releaseLock, withLock } from '../../../src/hosts/vm-lock.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { FalconError } from '../../../src/lib/errors.js';
import { scheduleDefaults } from '../../../src/operations/archive/schedule.js';
import { promote } from '../../../src/operations/revert/promote.js';
import { revertVm } from '../../../src/operations/revert/revert.js';
import { expect } from './checker.js';
import { Daemons } from './daemons.js';
import { type Model, type Point, type Repository, type SiteModel, undoLabel } from './model.js';
import { falcon, quiet } from './programs.js';
import type { HostName, Site } from './site.js';
import type { RepositoryName, World } from './world.js';

export class SiteSteps {
  private readonly world: World;
  private readonly model: Model;
  private readonly site: SiteModel;
  private readonly real: Site;

  constructor(world: World, model: Model, site: SiteModel) {
    this.world = world;
    this.model = model;
    this.site = site;
    this.real = world.sites[site.name];
  }

  /** The hosts start unattended. */
  boot(): Promise<void> {
    return this.whileRunning(() => Promise.resolve());
  }

  write(): Promise<void> {
    return this.whileServing(async ({ engine }) => {
      const [{ site }, { step }] = [this, this.model];
      for (const [name, before] of Object.entries(site.disks!)) {
        const [after, data] = [Buffer.from(before), Buffer.alloc(4096, `${name} ${step}`)];
        const offset = (step % (before.length / mebibyte)) * mebibyte + (step % 5) * 40_960;
        data.copy(after, offset);
        site.disks = { ...site.disks, [name]: after };
        await engine.write(name, offset, data);
      }
    });
  }

  disk(change: string): Promise<void> {
    return this.whileServing(async ({ engine }) => {
      const [{ site }, added] = [this, `d${this.model.step}`];
      const disks = Object.entries(site.disks!);
      const [name, data] = disks[this.model.step % disks.length]!;
      if (change === 'resize') {
        site.disks = { ...site.disks, [name]: Buffer.concat([data], data.length + mebibyte) };
        return engine.grow(name);
      }
      if (change === 'remove') site.disks = Object.fromEntries(disks.filter(([one]) => one !== name));
      else if (change === 'pending') site.pending = added;
      else site.disks = { ...site.disks, [added]: Buffer.alloc(mebibyte) };
      await engine.toggle(change === 'remove' ? name : added, change === 'pending');
    });
  }

  async snapshot(label: string): Promise<void> {
    const { site } = this;
    const isFree = !site.repositories.some(({ isAway }) => isAway) && !site.points.some(named(label));
    if (!(await this.command(isFree && site.canStoreIn(site.schedule), 'snapshot', label))) return;
    // Those that reverts have left are a day old by now. The newest point stays.
    if (site.schedule === null)
      site.snapshots = site.snapshots.filter((one, _, all) => one.label !== null || one === all.at(-1));
    this.store(site.schedule, label);
  }

  /** `options`: `continue`, and a number of days to keep. */
  schedule(name: string, ...options: string[]): Promise<void> {
    const [{ site }, { step }] = [this, this.model];
    return this.whileRunning(async () => {
      if (name === 'off')
        return this.command(true, 'schedule', '--off').then(() => site.setSchedule(null, null, step));
      const repository = this.repository(name);
      const [continues, days] = [options.includes('continue'), options.find((one) => /^\d+$/.test(one))];
      const words = [
        ...['--to', this.world.targetOf(repository.name), '--every', '365d'],
        ...(continues ? ['--continue'] : []),
        ...(days === undefined ? [] : ['--keep-daily', days, '--keep-weekly', '0']),
      ];
      const isAllowed = !repository.isAway && (continues || (repository.owner ?? site) === site);
      if (!(await this.command(isAllowed, 'schedule', ...words))) return;
      const { keepDaily, keepWeekly } = scheduleDefaults;
      const known = repository === site.schedule ? site.scheduledRetention : repository.retention;
      repository.retention =
        days === undefined
          ? (known ?? site.retention ?? { keepDaily, keepWeekly })
          : { keepDaily: Number(days), keepWeekly: 0 };
      repository.giveTo(site);
      site.setSchedule(repository, repository.retention, step);
    });
  }

  /** Without `name`, the schedule's. */
  async backup(name?: string): Promise<void> {
    const { site } = this;
    if (name === undefined)
      return this.whileRunning(async () => {
        if (await this.command(site.canStoreIn(site.schedule), 'backup'))
          expect('the points of a scheduled backup', this.world.scheduledPoints, 1);
      });
    const repository = this.repository(name);
    const target = this.world.targetOf(repository.name);
    if (await this.command(site.canStoreIn(repository), 'backup', '--repository', target))
      this.store(repository);
  }

  prune(): Promise<void> {
    const { site } = this;
    return this.whileRunning(async () => {
      if (await this.command(!site.schedule!.isAway, 'points prune'))
        site.schedule!.expire(site.scheduledRetention);
    });
  }

  /**
   * `which`: a label, or the number of a point on the list, which is then given by its file. `options`: `no-undo`, and
   * `killed`, after its commit.
   */
  async revert(which: string, ...options: string[]): Promise<void> {
    const { site, real, world } = this;
    const [noUndo, isKilled] = [options.includes('no-undo'), options.includes('killed')];
    const numbered = /^\d+$/.test(which) ? site.points[Number(which)]! : null;
    const point = numbered ?? this.pointNamed(which);
    const home = site.repositories.find(({ points }) => points.some((one) => one === point)) ?? null;
    const isReadable =
      point !== null && (home !== null || site.upServers.some((one) => point.holders.has(one)));
    const reverts = isReadable && !site.isReplaced && (noUndo || site.canStoreIn(home));
    const { commits } = real;
    if (isKilled) world.killsWhen = () => real.commits > commits;
    const boot = async (): Promise<number> => {
      if (isKilled) throw new FalconError('INTERRUPTED', 'by SIGKILL');
      await releaseLock();
      const daemons = new Daemons(real);
      await daemons.boot();
      const { schedule, backupRun } = daemons.engine.record;
      if (owesBackup(schedule, backupRun)) daemons.poll();
      return 0;
    };
    const params = {
      point: numbered?.seen!.name ?? which,
      noUndo,
      cutAfterMs: null,
      confirm: () => undefined,
      boot,
    };
    await this.outcome(reverts && !isKilled && site.canStoreIn(site.schedule), () =>
      withLock(real.directory, { needs: 'majority' }, () => revertVm(real.directory, params, quiet)),
    );
    if (!reverts) return;
    if (!noUndo) this.store(home, undoLabel);
    [site.disks, site.pending, site.owesPoint] = [point.disks, null, site.schedule !== null];
    for (const repository of isKilled ? [] : new Set([home, site.schedule ?? home]))
      if (site.canStoreIn(repository) && (repository !== site.schedule || world.scheduledPoints === 0))
        this.store(repository);
    await this.boot();
  }

  /** With `name` the site becomes a standby, as in a failback. */
  async standby(name?: string): Promise<void> {
    const { site } = this;
    const of = name === undefined ? site.standby!.of : this.repository(name);
    const words = name === undefined ? [] : ['--from', this.world.targetOf(of.name), '--yes'];
    if (!(await this.command(!of.isAway && site.upServers.length > 0, 'standby', ...words))) return;
    const followed = { point: null, term: of.term, retention: of.retention };
    site.standby ??= { of, hosts: new Map(this.real.hosts.map((host) => [host.name, followed])) };
    this.follow();
  }

  async promote(): Promise<void> {
    const { site } = this;
    if (!(await this.outcome(site.away.size < 2, () => this.runPromotion()))) return;
    const { of, hosts } = site.standby!;
    if (!of.isAway) this.follow();
    const timeOn = (host: HostName): number => hosts.get(host)!.point?.seen!.at ?? 0;
    const [newest] = site.upServers.sort((a, b) => timeOn(b) - timeOn(a));
    const { point, term, retention } = hosts.get(newest!)!;
    site.setSchedule(of, of.isAway ? retention : of.retention, this.model.step);
    Object.assign(site, {
      standby: null,
      disks: point!.disks,
      pending: null,
      inSync: [newest],
      owesPoint: false,
    });
    site.claim = of.isAway ? term : null;
    if (!of.isAway) of.giveTo(site);
    await this.boot();
  }

  /** A host, or else the whole site. */
  async lose(host?: string): Promise<void> {
    const { site } = this;
    if (host === undefined) site.isLost = true;
    else site.away.add(host as HostName);
    this.switchHosts();
    if (site.canRun && site.inSync[0] === host) await this.boot();
  }

  async return(host?: string): Promise<void> {
    const { site } = this;
    if (host === undefined) site.isLost = false;
    else site.away.delete(host as HostName);
    this.switchHosts();
    if (!site.canRun) return;
    // The host may have missed a promotion.
    await (host === undefined ? this.boot() : this.outcome(true, () => this.runPromotion()));
  }

  private switchHosts(): void {
    for (const host of this.real.hosts) host.isUp = !this.site.isLost && !this.site.away.has(host.name);
  }

  private async runPromotion(): Promise<void> {
    const { directory } = this.real;
    await withLock(directory, { needs: 'any' }, () => promote(directory, false, quiet));
  }

  private follow(): void {
    const { of, hosts } = this.site.standby!;
    const followed = { point: of.points.at(-1)!, term: of.term, retention: of.retention };
    for (const host of this.site.upServers)
      if (hosts.get(host)!.point !== followed.point) hosts.set(host, followed);
  }

  /** null: there is none, there are two, or a repository that is away may have a later one. */
  private pointNamed(label: string): Point | null {
    const { points, repositories, former } = this.site;
    const [point, namesake] = points.filter(named(label));
    if (point === undefined || namesake !== undefined) return null;
    return repositories.some((one) => one.isAway && (former.get(one) ?? Infinity) > point.step)
      ? null
      : point;
  }

  private repository(name: string): Repository {
    return this.model.repositories[name as RepositoryName];
  }

  private store(repository: Repository | null, label: string | null = null): void {
    this.site.store(repository, { label, step: this.model.step, retention: null });
  }

  private command(succeeds: boolean, name: string, ...words: string[]): Promise<boolean> {
    return this.outcome(succeeds, () => falcon([...name.split(' '), this.real.directory, ...words]));
  }

  /** Returns `succeeds`. A failure has to be one that Falcon expects. */
  private async outcome(succeeds: boolean, command: () => Promise<unknown>): Promise<boolean> {
    const failure = await command().then(
      () => null,
      (error: unknown) => error,
    );
    await this.world.endCommand();
    if (failure === null && !succeeds) throw new Error('the command has succeeded, and had to fail');
    if (failure !== null && (succeeds || !(failure instanceof FalconError) || failure.code === 'INTERNAL'))
      throw new Error('the command has failed', { cause: failure });
    return succeeds;
  }

  private whileServing(work: (daemons: Daemons) => Promise<void>): Promise<void> {
    return this.whileRunning((daemons) => (daemons.serves ? work(daemons) : Promise.resolve()));
  }

  /** The model leaves it to the scheduler when a backup is due, except after a revert. */
  private async whileRunning(work: (daemons: Daemons) => Promise<void>): Promise<void> {
    const { site, real, world } = this;
    if (real.daemons === null) await new Daemons(real).boot();
    const daemons = real.daemons!;
    expect(`whether ${site.name} serves`, daemons.serves, site.boot());
    await work(daemons);
    await daemons.stop();
    site.copySnapshots();
    const canStore = site.schedule !== null && site.canStoreIn(site.schedule);
    const failures = world.scheduledFailures.splice(0);
    if (canStore) expect('the failures of scheduled backups', failures, []);
    for (; world.scheduledPoints > 0; world.scheduledPoints--) {
      if (!canStore) throw new Error(`${site.name} has stored a point without owning the repository`);
      site.store(site.schedule, { label: null, step: this.model.step, retention: site.scheduledRetention });
    }
    if (canStore && site.owesPoint)
      throw new Error('the newest point holds the data that a revert has discarded');
  }
}

function named(label: string): (point: Point) => boolean {
  return (point) => point.label === label;
}
