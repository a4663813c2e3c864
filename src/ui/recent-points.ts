/** The backup points of a VM, as last listed. A listing may need ssh or a slow mount, so requests share it, and do not wait for long. */
import { execFile } from 'node:child_process';

import type { OpenCluster } from '../hosts/open-cluster.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError } from '../lib/errors.js';
import { falconProgram, printedError } from './run-falcon.js';
import { backupPoint, type PointsView, type PointView } from './schemas.js';

export interface PointListing {
  /** The oldest first. */
  readonly all: readonly PointView[];
  readonly unread: string[];
}

export class RecentPoints {
  private readonly list: () => Promise<PointListing>;
  private readonly now: () => number;
  private result: Omit<PointsView, 'now'> = { points: null, total: 0, unread: [], error: null };
  private listing: Promise<void> | null = null;
  private listed: { readonly at: number; readonly version: string } | null = null;

  /** `now`: monotonic milliseconds. */
  constructor(list: () => Promise<PointListing>, now: () => number) {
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
      const { all, unread } = await this.list();
      this.result = { points: all.slice(-bounds.uiBackupPointsKept), total: all.length, unread, error: null };
    } catch (error) {
      const { code, message } = asFalconError(error);
      const hasNoSchedule = code === 'USAGE' || code === 'DAEMON_UNREACHABLE';
      this.result = { points: null, total: 0, unread: [], error: hasNoSchedule ? null : { code, message } };
    }
    this.listed = { at: this.now(), version };
  }
}

/** In a process of its own, because a dead mount blocks whoever reads it. Errors: those of `falcon points list`, BACKUP_FAILED. */
export async function listPointsOf({ directory }: OpenCluster): Promise<PointListing> {
  const args = [falconProgram, 'points', 'list', directory, '--json'];
  const limits = {
    timeout: bounds.uiBackupListMs,
    killSignal: 'SIGKILL',
    maxBuffer: bounds.uiBackupListMaxBytes,
  } as const;
  const [json, errors] = await new Promise<[string, string]>((resolve, reject) => {
    execFile(process.execPath, args, limits, (error, out, errors) => {
      // It also fails after it has listed what it could read.
      if (error === null || out.endsWith(']\n')) return resolve([out, errors]);
      const why = error.killed === true ? 'the repository does not respond' : error.message;
      reject(printedError(errors) ?? new FalconError('BACKUP_FAILED', why));
    });
  });
  const unread = [...errors.matchAll(/^(?:warning|falcon: [A-Z_]+): (.*)$/gm)].map(([, why]) => why!);
  return { all: backupPoint.array().parse(JSON.parse(json)), unread };
}
