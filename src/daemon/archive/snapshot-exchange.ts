/**
 * Keeps this host's copy of the VM's own repository equal to those of its peers (docs/internals/snapshots.md). Child processes
 * do all of the work. The daemon only decides when, and a VM without snapshots costs nothing.
 */
import { stat } from 'node:fs/promises';
import type { Socket } from 'node:net';

import { snapshotIndexIn, snapshotsIn } from '../../api/archive/snapshot-paths.js';
import type { SnapshotPeer, SnapshotTask, SnapshotWork } from '../../api/archive/snapshot-task.js';
import { bounds } from '../../lib/bounds.js';
import { SideJob, type Warn } from '../../lib/side-job.js';
import { monotonicMs } from '../../lib/time.js';
import { type ArchiveJob, startSnapshotWorker } from './job.js';

export interface ExchangePorts {
  /** The cluster's directory, and its name. */
  readonly directory: string;
  readonly cluster: string;
  readonly isServer: boolean;
  readonly warn: Warn;
  secrets(): readonly Uint8Array[];
  /** The reachable members on other machines. A host that replaces one has another `incarnation`. */
  peers(): readonly (SnapshotPeer & { readonly incarnation: number })[];
}

interface Look {
  /** The peers and the index. A change of these ends a back-off. */
  readonly news: string;
  /** The repository's directory. A failed copy changes it too. */
  readonly filesAt: number;
}

export class SnapshotExchange {
  private readonly ports: ExchangePorts;
  private readonly repository: string;
  private readonly processes: SideJob;
  private readonly serving = new Set<ArchiveJob>();
  private fetching: ArchiveJob | null = null;
  private lastLook: Look | null = null;
  /** What the last run has started from. */
  private handled: Look | null = null;
  private dueAt = 0;
  /** 0: the last run has succeeded. */
  private backOffMs = 0;

  constructor(ports: ExchangePorts) {
    this.ports = ports;
    this.repository = snapshotsIn(ports.directory);
    this.processes = new SideJob('snapshot worker', ports.warn);
  }

  start(job: SideJob): void {
    job.every(bounds.snapshotLookMs, () => this.look());
    job.defer(() => [this.fetching, ...this.serving].forEach((worker) => worker?.abort()));
  }

  /** `head` has been read from `socket`, which the caller closes. */
  serve(socket: Socket, head: Buffer): void {
    if (this.serving.size >= bounds.nodesMax) return;
    const worker = this.startWorker({ head: head.toString('base64') }, socket);
    this.serving.add(worker);
    this.processes.run(() => worker.ended.finally(() => this.serving.delete(worker)));
  }

  private async look(): Promise<void> {
    const peers = this.ports.peers();
    const before = this.lastLook;
    this.lastLook = null;
    // It also meets a peer again that was only away for a while.
    if (peers.length === 0) this.handled = null;
    if (peers.length === 0 || this.fetching !== null) return;
    const [filesAt, indexAt] = await Promise.all(
      [this.repository, snapshotIndexIn(this.repository)].map(changedAt),
    );
    if (filesAt === undefined) return;
    const look = (this.lastLook = { news: JSON.stringify([peers, indexAt]), filesAt });
    // A failover, or a command that is copying a snapshot, comes first.
    const isSteady = before?.news === look.news && before.filesAt === filesAt;
    const hasChanged =
      look.news !== this.handled?.news || (this.backOffMs === 0 && filesAt !== this.handled.filesAt);
    if (isSteady && (hasChanged || monotonicMs() >= this.dueAt)) this.fetch(look, peers);
  }

  private fetch(look: Look, peers: readonly SnapshotPeer[]): void {
    const worker = this.startWorker({ peers, isServer: this.ports.isServer });
    [this.fetching, this.handled] = [worker, look];
    this.processes.run(async () => {
      const { ok, detail } = await worker.ended;
      const { snapshotRetryMs, snapshotSyncEveryMs } = bounds;
      this.fetching = null;
      this.backOffMs = ok ? 0 : Math.min(Math.max(2 * this.backOffMs, snapshotRetryMs), snapshotSyncEveryMs);
      this.dueAt = monotonicMs() + (ok ? snapshotSyncEveryMs : this.backOffMs);
      if (!ok) this.ports.warn(`the snapshots are not in sync: ${detail}`);
    });
  }

  private startWorker(work: SnapshotWork, socket?: Socket): ArchiveJob {
    const secrets = this.ports.secrets().map((secret) => Buffer.from(secret).toString('base64'));
    const task: SnapshotTask = { ...work, repository: this.repository, cluster: this.ports.cluster, secrets };
    return startSnapshotWorker(this.processes, JSON.stringify(task), socket);
  }
}

/** undefined: it does not exist. */
function changedAt(path: string): Promise<number | undefined> {
  return stat(path).then(
    ({ mtimeMs }) => mtimeMs,
    () => undefined,
  );
}
