/** The backup points of a VM, as last listed. A listing may need ssh or a slow mount, so requests share it, and do not wait for long. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';

import type { OpenCluster } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { ownRepository } from '../operations/archive/snapshot.js';
import { falconProgram, printedError } from './run-falcon.js';
import { backupPoint } from './schemas.js';
import type { PointsView, PointView } from './schemas.js';

export class RecentPoints {
  private readonly list: () => Promise<readonly PointView[]>;
  private readonly now: () => number;
  private result: Omit<PointsView, 'now'> = { points: null, total: 0, error: null };
  private listing: Promise<void> | null = null;
  private listed: { readonly at: number; readonly version: string } | null = null;

  /** `now`: monotonic milliseconds. */
  constructor(list: () => Promise<readonly PointView[]>, now: () => number) {
    this.list = list;
    this.now = now;
  }

  /** Lists them again if the result is old or `version` has changed, and waits for that until `deadline` settles. */
  async read(version: string, deadline: Promise<unknown>): Promise<PointsView> {
    const isCurrent = this.listed?.version === version && this.now() - this.listed.at < bounds.uiBackupListMs;
    if (!isCurrent) this.listing ??= this.refresh(version).finally(() => (this.listing = null));
    await Promise.race([this.listing, deadline]);
    return { now: new Date().toISOString(), ...this.result };
  }

  private async refresh(version: string): Promise<void> {
    try {
      const all = await this.list();
      this.result = { points: all.slice(-bounds.uiBackupPointsKept), total: all.length, error: null };
    } catch (error) {
      const { code, message } = asFalconError(error);
      const hasNoSchedule = code === 'USAGE' || code === 'DAEMON_UNREACHABLE';
      this.result = { points: null, total: 0, error: hasNoSchedule ? null : { code, message } };
    }
    this.listed = { at: this.now(), version };
  }
}

/** Those of the schedule, and the snapshots from before it, oldest first. Errors: as for `listRepository`. */
export async function listPointsOf(cluster: OpenCluster): Promise<PointView[]> {
  const own = ownRepository(cluster).target.directory;
  const listings = await Promise.all(
    [cluster.directory, ...(existsSync(own) ? [own] : [])].map(listRepository),
  );
  const byName = new Map(listings.flat().map((point) => [point.name, point]));
  return [...byName.values()].sort((a, b) => a.at.localeCompare(b.at));
}

/** In a process of its own, because a dead mount blocks whoever reads it. Errors: those of `falcon points list`, BACKUP_FAILED. */
async function listRepository(directory: string): Promise<PointView[]> {
  const args = [falconProgram, 'points', 'list', directory, '--json'];
  const limits = {
    timeout: bounds.uiBackupListMs,
    killSignal: 'SIGKILL',
    maxBuffer: bounds.uiBackupListMaxBytes,
  } as const;
  const json = await new Promise<string>((resolve, reject) => {
    execFile(process.execPath, args, limits, (error, out, errors) => {
      if (error === null) return resolve(out);
      const why = error.killed === true ? 'the repository does not respond' : error.message;
      reject(printedError(errors) ?? new FalconError('BACKUP_FAILED', why));
    });
  });
  return backupPoint.array().parse(JSON.parse(json));
}
