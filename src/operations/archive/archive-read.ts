/** Reads a replica of this machine into a backup stream. */
import { createHash } from 'node:crypto';
import { readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Writable } from 'node:stream';

import { examineStopped } from '../../adapters/disks/stopped-disks.js';
import { sha256Of } from '../../adapters/qemu/media.js';
import { type Attachment, sendArchive, type SendPlan } from '../../adapters/archive/archive-send.js';
import type { ArchiveSource } from '../../adapters/archive/archive-snapshot.js';
import type { ChunkDigests } from '../../adapters/archive/delta-reference.js';
import { type Consistency, partsOf } from '../../api/archive/manifest.js';
import { type ClusterPlace, nodeNamed, openPlace } from '../../api/directory/cluster.js';
import { parseConfig } from '../../api/config/config.js';
import { storedRecord } from '../../api/directory/stored-record.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import {
  baseGeneration,
  type Branch,
  changesSince,
  type DiskChanges,
  type DiskHistory,
  isDiskHistory,
  unknownHistory,
} from '../../guest/disk-changes.js';
import { diskOrigin, type DiskOrigin } from '../../guest/schedule.js';
import type { Host } from '../../hosts/host.js';
import { backupSource } from '../../hosts/local-host.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { contentsOf } from './archive-files.js';
import { patience, patientStatus, requireUntouched, settledStatus } from './archive-source.js';
import type { Base } from './repository.js';

/**
 * `base`: of a repository, which also gets the disks' history. undefined: the stream is for a single backup.
 * `digests`: of a repository that takes deltas.
 */
export type SendArchive = (
  sink: Writable,
  base: Base | null | undefined,
  digests?: AsyncIterableIterator<ChunkDigests>,
) => Promise<void>;

export interface Reading {
  readonly place: OpenCluster;
  readonly node: string;
  /** The VM is off. */
  readonly stopped: boolean;
  readonly interrupt: Interrupt;
  readonly say: (line: string) => void;
}

/** As a point keeps it. See src/daemon/archive/chains.ts. */
type PointHistory = DiskHistory & DiskOrigin;

export class LocalReplica {
  readonly source: ArchiveSource;
  readonly vm: QemuVmConfig;
  private readonly reading: Reading;
  private readonly own: ClusterPlace;
  private readonly host: Host;
  /** null: its daemon runs. */
  private readonly sealed: DiskHistory | null;
  private lineage: readonly Branch[] = [];
  private consistency: Consistency;
  private crashReason: string | null = null;

  /** With the configuration that the replica runs with: falcon.json may have been edited since. Errors: BACKUP_REFUSED. */
  static async open(reading: Reading): Promise<LocalReplica> {
    const { place, node, stopped } = reading;
    const host = place.host(node);
    const noted = stopped ? await host.disks() : null;
    if (noted !== null && noted.content !== 'whole') {
      const advice = noted.content === 'partial' ? '; if its replica has crashed, start it once' : '';
      throw new FalconError('BACKUP_REFUSED', `the disks of ${node} are ${noted.content}${advice}`);
    }
    const hasDaemon = noted?.running ?? true;
    const isLocal = nodeNamed(place.config, node).ssh === null;
    const { directory } = isLocal ? place : openPlace(join(hostedClusters, place.config.cluster));
    const config = hasDaemon ? parseConfig(await host.ask('config', {}, patience)) : await host.config();
    return new LocalReplica(reading, { directory, config }, hasDaemon);
  }

  private constructor(reading: Reading, own: ClusterPlace, hasDaemon: boolean) {
    if (own.config.vm.kind !== 'qemu') throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
    this.reading = reading;
    this.own = own;
    this.vm = own.config.vm;
    this.host = reading.place.host(reading.node);
    this.source = backupSource(own, reading.node);
    this.consistency = reading.stopped ? 'stopped' : 'crash';
    const { directory, disks } = this.source;
    const unknown = unknownHistory(disks.map(({ bytes }) => bytes / mebibyte));
    this.sealed = hasDaemon ? null : (examineStopped(directory, disks).history ?? unknown);
  }

  /** The caller holds `lockArchive`. Errors: BACKUP_FAILED, SourceLostError, INTERRUPTED. */
  readonly send: SendArchive = async (sink, base, digests) => {
    const { stopped, interrupt } = this.reading;
    const requireSame = await (stopped ? this.watchStopped() : this.watchRunning());
    const mark = base === undefined ? () => Promise.resolve() : () => this.mark();
    await sendArchive(this.source, sink, {
      stopped,
      digests,
      whileStill: (attach) => this.whileFrozen(() => mark().then(attach)),
      plan: (sizes) => this.plan(sizes, base),
      checkSource: () => Promise.resolve(interrupt.check()).then(requireSame),
    });
  };

  private async watchRunning(): Promise<() => Promise<void>> {
    const { place, node } = this.reading;
    const before = await settledStatus(place, node);
    return async () => requireUntouched(before, await patientStatus(place, node));
  }

  /** A backup never keeps the VM from starting. */
  private async watchStopped(): Promise<() => Promise<void>> {
    const { place, node } = this.reading;
    const state = async (): Promise<string> => {
      const times = this.source.disks.map(({ path }) => statSync(path).mtimeMs);
      const { running } = await this.host.fate();
      const status = running ? await patientStatus(place, node) : null;
      if (status !== null && (status.guest.pid !== null || status.sync.active !== null)) return 'in use';
      return JSON.stringify([times, status?.pid, status?.guest.epoch]);
    };
    const before = await state();
    if (before === 'in use') throw new FalconError('BACKUP_REFUSED', `${node} is not stopped`);
    return async () => {
      if ((await state()) !== before)
        throw new FalconError('BACKUP_FAILED', `${node} was started during the backup`);
    };
  }

  private async whileFrozen<T>(work: () => Promise<T>): Promise<T> {
    const { stopped, say } = this.reading;
    if (stopped || this.vm.ready !== 'agent') return work();
    const { failure } = await this.host
      .ask('fs-freeze', {}, { timeoutMs: bounds.agentFreezeMs + patience.timeoutMs })
      .catch((error: unknown) => ({ failure: asFalconError(error).message }));
    try {
      return await work();
    } finally {
      const { held } = failure === null ? await this.host.ask('fs-thaw', {}, patience) : { held: false };
      this.consistency = held ? 'file-system' : 'crash';
      this.crashReason = held
        ? null
        : (failure ?? 'the snapshot took too long').slice(0, bounds.logLineMaxChars);
      if (!held) say(`warning: the backup is only crash-consistent: ${this.crashReason}`);
    }
  }

  private async mark(): Promise<void> {
    this.lineage = (this.sealed ?? (await this.host.ask('disk-mark', {}, patience))).lineage;
  }

  private async plan(sizes: readonly number[], base: Base | null | undefined): Promise<SendPlan> {
    const contents = contentsOf(this.own, this.vm, this.reading.node)(sizes);
    const { consistency, crashReason } = this;
    const description = {
      ...contents.description,
      consistency,
      ...(crashReason !== null && { crashReason }),
    };
    if (base === undefined) return { ...contents, description };
    const origin = diskOrigin(storedRecord(this.source.directory).schedule, this.reading.node);
    const { extents, history } = await this.changes(
      this.earlierHistory(base, origin),
      sizes.map((bytes) => bytes / mebibyte),
    );
    const attachments = [
      ...(await this.unlessKept(contents.attachments, base)),
      Buffer.from(JSON.stringify({ ...history, ...origin } satisfies PointHistory)),
    ];
    const changes = extents?.map((runs) =>
      runs.map(([first, count]) => ({ start: first * mebibyte, length: count * mebibyte })),
    );
    return { description, attachments, ...(changes && { changes }) };
  }

  /** null: the new point cannot build on `base`. */
  private earlierHistory(base: Base | null, { diskDamageAt, readFrom }: DiskOrigin): DiskHistory | null {
    if (base?.disks.join('/') !== this.vm.disks.map(({ name }) => name).join('/')) return null;
    const history: PointHistory = base.history;
    if (history.diskDamageAt === diskDamageAt && history.readFrom === readFrom) return history;
    this.reading.say('this backup is a full one, since the disks were found damaged or were repaired');
    return null;
  }

  private async changes(earlier: DiskHistory | null, sizes: readonly number[]): Promise<DiskChanges> {
    const { lineage } = this;
    const now =
      lineage.length === 0
        ? null
        : (this.sealed ?? (await this.history(baseGeneration(earlier, lineage, sizes))));
    const changes =
      now?.sizes.join() === sizes.join()
        ? changesSince(earlier, lineage, now)
        : { extents: null, history: unknownHistory(sizes) };
    if (earlier !== null && changes.extents === null)
      this.reading.say('this backup is a full one, since the disks share no generation with the last point');
    return changes;
  }

  private async history(since: number): Promise<DiskHistory | null> {
    const { path } = await this.host.ask('disk-history', { since }, patience);
    const history: unknown = JSON.parse(readFileSync(path, 'utf8'));
    rmSync(path);
    return isDiskHistory(history) ? history : null;
  }

  private unlessKept(
    attachments: readonly NonNullable<Attachment>[],
    base: Base | null,
  ): Promise<Attachment[]> {
    const parts = partsOf(this.vm).slice(this.vm.disks.length);
    return Promise.all(
      attachments.map(async (one, index) => {
        const part = parts[index]!;
        const known = base?.files.find(({ suffix }) => suffix === part.suffix);
        if (known === undefined) return one;
        return known.sha256 === ('digest' in part ? part.digest : await digestOf(one)) ? null : one;
      }),
    );
  }
}

async function digestOf(one: NonNullable<Attachment>): Promise<string> {
  return typeof one === 'string' ? await sha256Of(one) : createHash('sha256').update(one).digest('hex');
}
