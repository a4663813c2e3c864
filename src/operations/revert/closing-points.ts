/**
 * The points that end a revert. Without them the newest point would hold what the revert has discarded, and a standby or
 * `falcon restore` would take that.
 */
import { formatTarget } from '../../api/archive/target.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { listPoints } from '../archive/point-commands.js';
import type { RepositoryPlace } from '../archive/point-commands.js';
import { storePoint } from '../archive/snapshot.js';
import type { Output } from '../output.js';

/** `incremental`, `full`: what the rehearsal expects of the point. An error: the rehearsal has failed with it. */
export type Outlook = 'incremental' | 'full' | FalconError;

export class ClosingPoints {
  private readonly place: OpenCluster;
  private readonly point: string;
  private readonly output: Output;
  private readonly missing = new Map<RepositoryPlace, Outlook>();

  /** `point`: the name of the one that the VM returns to. */
  constructor(place: OpenCluster, point: string, output: Output) {
    this.point = point;
    this.place = place;
    this.output = output;
  }

  plan(repository: RepositoryPlace, outlook: Outlook): void {
    this.missing.set(repository, outlook);
  }

  /** While the VM is off, so that it never serves from disks that no point has. What fails is tried again after the boot. */
  async storeIncremental(): Promise<void> {
    for (const [repository, outlook] of this.missing)
      if (outlook === 'incremental') await this.store(repository);
  }

  /** After the boot, since a full point can take hours. Errors: those of storePoint. */
  async storeRest(): Promise<void> {
    const failures: FalconError[] = [];
    for (const [repository, outlook] of this.missing) {
      // A point must not make a new repository in the place of one that is not mounted.
      const isAway = outlook instanceof FalconError && outlook.code === 'BACKUP_INVALID';
      const failure = isAway ? outlook : await this.store(repository);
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

  /** Returns its failure. Errors: INTERRUPTED. */
  private async store(repository: RepositoryPlace): Promise<FalconError | null> {
    try {
      await storePoint(this.place, repository, { retention: null }, this.output);
      this.missing.delete(repository);
      return null;
    } catch (error) {
      if (asFalconError(error).code !== 'INTERRUPTED') return asFalconError(error);
      this.warnOfMissing();
      throw error;
    }
  }
}
