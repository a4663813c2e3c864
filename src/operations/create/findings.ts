/** What `falcon protect` finds that it cannot keep. Each finding is an obstacle, a loss, or a line of the plan. */
import { Differences } from '../../import/differences.js';
import { FalconError } from '../../lib/errors.js';
import type { Obstacle } from '../../lib/finding.js';
import { oneLine } from '../../lib/one-line.js';
import type { Output } from '../output.js';

export const byReboot = 'use --reboot';

export class Findings {
  readonly obstacles: Obstacle[] = [];
  readonly differences = new Differences();
  readonly reboots: boolean;
  private readonly consented: readonly string[];

  /** `consented`: the values of `--drop`. */
  constructor(reboots: boolean, consented: readonly string[]) {
    this.reboots = reboots;
    this.consented = consented;
  }

  accepts(loss: string): boolean {
    return this.consented.includes(loss);
  }

  /** A running guest cannot lose it. After a reboot it has `replacement`, or nothing. */
  unsupported(what: string, replacement: string | null = null, remedy = byReboot): void {
    if (!this.reboots) this.obstacles.push({ what: `${what} is not supported`, remedy });
    else if (replacement === null) this.differences.dropped(what);
    else this.differences.changed(`${what} becomes ${replacement}`);
  }

  /** As `unsupported`, and with a reboot it is a loss that needs consent. */
  unsupportedData(name: string, what: string, remedy = `${byReboot} --drop ${name}`): void {
    if (this.reboots) this.differences.lost(name, what);
    else this.unsupported(what, null, remedy);
  }
}

/** Errors: MIGRATION_REFUSED if there are any. */
export function refuseObstacles(obstacles: readonly Obstacle[], { out }: Output): void {
  for (const { what, remedy } of obstacles) out(oneLine(`${what}: ${remedy}`));
  const { length } = obstacles;
  if (length > 0)
    throw new FalconError(
      'MIGRATION_REFUSED',
      `${length} ${length === 1 ? 'obstacle' : 'obstacles'}; nothing was changed`,
    );
}
