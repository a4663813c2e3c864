/** The systemd unit of a replica: `falcond@CLUSTER` runs the one that lives on this host, from /var/lib/falcon/CLUSTER. */
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, realpathSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';

import type { AdminInput } from '../api/admin/admin-requests.js';
import type { ClusterPlace } from '../api/directory/cluster.js';
import { explainingText } from '../api/host/last-words.js';
import { FalconError } from '../lib/errors.js';
import { readText, writeForced } from '../lib/forced-file.js';
import { says } from '../lib/processes.js';

/** Where a host has the directories of its clusters, by their names. */
export const hostedClusters = '/var/lib/falcon';

/** Read by the unit. */
export function environmentFileOf(cluster: string): string {
  return `/run/falcon/${cluster}.env`;
}

/**
 * systemd reads this, and so do the package's preinst and prerm, which expect the directory last.
 * Within double quotes, systemd and the shell have the same four escapes.
 */
export function environmentText(node: string, directory: string): string {
  const value = /^[\w./-]+$/.test(directory) ? directory : `"${directory.replaceAll(/["\\`$]/g, '\\$&')}"`;
  return `FALCON_NODE=${node}\nFALCON_DIR=${value}\n`;
}

const unitFiles = ['/etc/systemd/system', '/lib/systemd/system', '/usr/lib/systemd/system'];
const ownDropIn = '# Written by Falcon from nodes[].storage.';
const journalLines = '200';

export type StopReason = AdminInput<'depart'>['reason'];

/** Why systemd is stopping the unit of this cluster. A daemon that has ended by itself is restarted. */
export function stopReason(cluster: string): StopReason {
  if (says('systemctl', 'show', '--property=SystemState', '--value') === 'stopping') return 'shutdown';
  const jobs = says('systemctl', 'list-jobs', '--plain', '--no-legend', `falcond@${cluster}.service`) ?? '';
  return /\sstop\s/.test(jobs) ? 'stop' : 'restart';
}

export class ReplicaUnit {
  private readonly name: string;
  private readonly environmentFile: string;

  private constructor(cluster: string) {
    this.name = `falcond@${cluster}.service`;
    this.environmentFile = environmentFileOf(cluster);
  }

  /** null: systemd does not run replicas here, or not those of this directory. */
  static of({ directory, config }: ClusterPlace): ReplicaUnit | null {
    const installed = unitFiles.some((folder) => existsSync(join(folder, 'falcond@.service')));
    const booted = existsSync('/run/systemd/system');
    const hosted = join(hostedClusters, config.cluster);
    const own = existsSync(hosted) && directory === realpathSync(hosted);
    return installed && booted && own ? new ReplicaUnit(config.cluster) : null;
  }

  /** Lets the replica write to this folder, and makes it wait for its mount. null: to none. */
  async allowStorage(folder: string | null): Promise<void> {
    const directory = `/etc/systemd/system/${this.name}.d`;
    const file = join(directory, 'storage.conf');
    const lines = ['[Unit]', `RequiresMountsFor="${folder}"`, '[Service]', `ReadWritePaths="-${folder}"`];
    const text = folder === null ? null : `${ownDropIn}\n${lines.join('\n')}\n`;
    const found = readText(file);
    if (found === text || (text === null && found?.startsWith(ownDropIn) !== true)) return;
    if (text === null) rmSync(file);
    else {
      mkdirSync(directory, { recursive: true, mode: 0o755 });
      writeForced(file, text, 'w');
    }
    await this.systemctl('START_FAILED', 'daemon-reload');
  }

  /** From now on, and whenever the host boots. Errors: START_FAILED. */
  async start(): Promise<void> {
    const isBusy = !['inactive', 'failed'].includes(this.state ?? '');
    // An earlier run may have used up its tries. Resetting an attempt that is under way would record it as a
    // success, and systemd would not repeat it.
    if (!isBusy) says('systemctl', 'reset-failed', this.name);
    const enable = (): Promise<void> =>
      this.systemctl('START_FAILED', 'enable', '--quiet', '--now', this.name);
    try {
      await enable();
    } catch (error) {
      if (!isBusy) throw error;
      // This was the result of the attempt that was under way, whose cause may be gone by now.
      await enable();
    }
  }

  /** Whatever runs ends first, and hands over if it leads. Errors: START_FAILED. */
  async restart(): Promise<void> {
    says('systemctl', 'reset-failed', this.name);
    await this.systemctl('START_FAILED', 'restart', this.name);
  }

  /** Errors: STOP_FAILED. */
  async stop(startsAtBoot: boolean): Promise<void> {
    await this.systemctl(
      'STOP_FAILED',
      ...(startsAtBoot ? ['stop'] : ['disable', '--quiet', '--now']),
      this.name,
    );
    says('systemctl', 'reset-failed', this.name);
    rmSync(this.environmentFile, { force: true });
  }

  /** Whether it runs or is about to: systemd restarts a failed unit. */
  get active(): boolean {
    const { state } = this;
    return state === 'active' || state === 'activating' || state === 'reloading';
  }

  /** How often systemd has started it again since it was last started on request. */
  get restarts(): number {
    return Number(says('systemctl', 'show', '--property=NRestarts', '--value', this.name));
  }

  /** The line of its journal that explains best why it is no more; null if there is none. */
  get lastWords(): string | null {
    const words = ['--unit', this.name, '--output=cat', '--no-pager', '--lines', journalLines];
    return explainingText(says('journalctl', ...words) ?? '');
  }

  private get state(): string | null {
    return says('systemctl', 'show', '--property=ActiveState', '--value', this.name);
  }

  /** Does not block: a job takes seconds, and this process may also answer a manager's health checks. */
  private async systemctl(code: 'START_FAILED' | 'STOP_FAILED', ...words: string[]): Promise<void> {
    try {
      await promisify(execFile)('systemctl', words);
    } catch (error) {
      // systemctl only refers to the journal, which has the reason.
      const said = (error as { stderr?: string }).stderr?.trim().split('\n')[0] ?? '';
      throw new FalconError(code, this.lastWords ?? said, { cause: error });
    }
  }
}
