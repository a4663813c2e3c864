/**
 * The points that end a revert. Without them the newest point would hold what the revert has discarded, and a standby or
 * `falcon restore` would take that.
 */
import { formatTarget } from '../../api/archive/target.js';
import type { ScheduleOrder } from '../../guest/schedule.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { listPoints, type RepositoryPlace } from '../archive/point-commands.js';
import { joinScheduled } from '../archive/schedule.js';
import { storePoint } from '../archive/snapshot.js';
import { storedOrder } from '../observe/stored-order.js';
import type { Output } from '../output.js';
import type { Member } from './members.js';

/** `incremental`, `full`: what the rehearsal expects of the point. An error: the rehearsal has failed with it. */
export type Outlook = 'incremental' | 'full' | FalconError;

export class ClosingPoints {
  private readonly place: OpenCluster;
  private readonly point: string;
  private readonly output: Output;
  private readonly missing = new Map<RepositoryPlace, Outlook>();
  /** The order that makes the schedule due, and the members that were given it; null: the VM has no schedule. */
  private owed: { readonly order: ScheduleOrder; readonly members: readonly Member[] } | null = null;

  /** `point`: the name of the one that the VM returns to. */
  constructor(place: OpenCluster, point: string, output: Output) {
    this.point = point;
    this.place = place;
    this.output = output;
  }

  plan(repository: RepositoryPlace, outlook: Outlook): void {
    this.missing.set(repository, outlook);
  }

  /**
   * Before the commit. It makes the schedule due, so that the primary stores the point if this command does not. The other
   * members also learn that from `first`, which commits first. Errors: those of DiskLink, for `first`.
   */
  async owe(first: Member, members: readonly Member[]): Promise<void> {
    const before = (await storedOrder(this.place))?.order;
    if (before?.schedule == null) return;
    const states = await Promise.allSettled(members.map(({ link }) => link.call('open')));
    const views = states.map((one) => (one.status === 'fulfilled' ? one.value.pastView : 0));
    const order = { ...before, count: before.count + 1, revertedAfter: Math.max(...views) };
    await first.link.call('setSchedule', order);
    await offerOrder(members, order);
    this.owed = { order, members };
  }

  /** While the VM is off, so that it never serves from disks that no point has. What fails is tried again after the boot. */
  async storeIncremental(): Promise<void> {
    for (const [repository, outlook] of this.missing)
      if (outlook === 'incremental') await this.store(repository);
    if (this.owed === null || this.missing.keys().some((one) => this.isOwed(one))) return;
    const { order, members } = this.owed;
    await offerOrder(members, { ...order, count: order.count + 1, revertedAfter: undefined });
  }

  /** After the boot, since a full point can take hours. Errors: those of storePoint. */
  async storeRest(): Promise<void> {
    const failures: FalconError[] = [];
    for (const [repository, outlook] of this.missing) {
      // A point must not make a new repository in the place of one that is not mounted.
      const isAway = outlook instanceof FalconError && outlook.code === 'BACKUP_INVALID';
      const failure = isAway ? outlook : await this.storeAfterBoot(repository);
      if (failure === null) continue;
      const points = await listPoints(repository).catch(() => []);
      // The repository has nothing that was discarded.
      if (points.at(-1)?.name === this.point) this.missing.delete(repository);
      else failures.push(failure);
    }
    const [first] = failures;
    if (first === undefined) return;
    const details = [...failures.map(({ detail }) => detail), ...this.advice()];
    throw new FalconError(first.code, `the VM is reverted, but: ${details.join('; ')}`, { cause: first });
  }

  warnOfMissing(): void {
    for (const line of this.advice()) this.output.say(`warning: ${line}`);
  }

  private advice(): string[] {
    return [...this.missing.keys()].map(({ target }) => {
      const command = falconCommand('backup', this.place.directory, '--repository', formatTarget(target));
      return `a standby or a restore may take the discarded data until you run ${command}`;
    });
  }

  private isOwed({ target }: RepositoryPlace): boolean {
    return formatTarget(target) === this.owed?.order.schedule?.target;
  }

  /** A second backup beside the one that is due would make that fail. */
  private async storeAfterBoot(repository: RepositoryPlace): Promise<FalconError | null> {
    const join = (): Promise<void> => joinScheduled(this.place, { ...this.output, out: this.output.say });
    if (this.isOwed(repository) && (await this.store(repository, join)) === null) return null;
    return this.store(repository);
  }

  /** Returns its failure. Errors: INTERRUPTED. */
  private async store(
    repository: RepositoryPlace,
    backUp = (): Promise<void> => storePoint(this.place, repository, { retention: null }, this.output),
  ): Promise<FalconError | null> {
    try {
      await backUp();
      this.missing.delete(repository);
      return null;
    } catch (error) {
      if (asFalconError(error).code !== 'INTERRUPTED') return asFalconError(error);
      this.warnOfMissing();
      throw error;
    }
  }
}

/** A member that fails gets the order from the others when it starts. */
async function offerOrder(members: readonly Member[], order: ScheduleOrder): Promise<void> {
  await Promise.allSettled(members.map(({ link }) => link.call('setSchedule', order)));
}
