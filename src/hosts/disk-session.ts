/**
 * A command's hold on one member of this host, for a revert, an update of a standby, or a promotion. It ends with the
 * command's lock (serve.ts), so the host starts the replica again if the command dies or stalls.
 */
import { mkdirSync, readFileSync, rmSync } from 'node:fs';

import { DiskNoteFile, readNote } from '../adapters/disks/disk-files.js';
import {
  type DiskHistory,
  type DiskLayout,
  DiskUpdate,
  isDevice,
  isDiskHistory,
  type PageWrite,
  readDisk,
  requirePlaces,
  requireUpdateRoom,
  type SettledDisks,
  settleDisks,
} from '../adapters/disks/disk-update.js';
import { committedLayout, keepEarlierImage } from '../adapters/disks/redo-log.js';
import { examineStopped } from '../adapters/disks/stopped-disks.js';
import { type Lock, takeLock } from '../adapters/lock.js';
import { lockArchive } from '../adapters/archive/disk-archive.js';
import { verdictOf } from '../api/admin/protection.js';
import { diskPlaces, nodeNamed, nodePaths } from '../api/directory/cluster.js';
import { returningDisks, storeLayout, withLayout } from '../api/directory/disk-layout.js';
import { standbyRecord, storeStandbyRecord } from '../api/directory/standby.js';
import {
  storedDiskOrigin,
  storedRecord,
  storeInheritance,
  storeSchedule,
} from '../api/directory/stored-record.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { DiskPlace } from '../lib/disks.js';
import { FalconError } from '../lib/errors.js';
import { monotonicMs, waitUntil } from '../lib/time.js';
import type { StandbyRecord } from '../state/member-schemas.js';
import type { NotedDisks } from './host.js';
import { backupSource, type LocalHost } from './local-host.js';
import { Permit } from './permit.js';
import type { StopCondition } from './stop-condition.js';
import { makeStorageFolder } from './storage.js';

export type Term = Pick<NotedDisks, 'servedView' | 'count'>;

export interface MemberState extends Term {
  /** Its daemon, or a guest that waits for one. */
  readonly running: boolean;
  readonly standby: StandbyRecord | null;
  /** As in its cluster record. */
  readonly layout: DiskLayout;
  /** A view that a majority has entered, so that every later primary has a higher one. */
  readonly pastView: number;
}

export interface DiskState extends Pick<SettledDisks, 'history'> {
  readonly names: readonly string[];
  /** A block device does not grow by zeros. */
  readonly hasDevices: boolean;
  /** What is known of damage to these disks, as a point records it. */
  readonly origin: ReturnType<typeof storedDiskOrigin>;
}

export type HeldDisks = DiskState & SettledDisks;

export class DiskSession {
  private readonly find: () => LocalHost;
  /** It excludes the daemon. */
  private lock: Lock | null = null;
  /** As `open` or `hold` has found it. */
  private host: LocalHost;
  private archiveLock: Lock | null = null;
  private held: HeldDisks | null = null;
  private update: DiskUpdate | null = null;
  /** null: the replica stays as it is when the session ends. */
  private resumption: { readonly powersOn: boolean; readonly graceMs: number } | null = null;

  /** `find` reads the replica's configuration, which its daemon may change until `hold`. */
  constructor(find: () => LocalHost) {
    this.find = find;
    this.host = find();
  }

  /** It may be repeated. Errors: CHANGE_REFUSED. */
  async open(): Promise<MemberState> {
    this.host = this.find();
    const { directory } = this;
    if (new Permit(this.host.place, this.host.node).isNeeded)
      throw new FalconError('CHANGE_REFUSED', 'a fleet manages it; run falcon vm remove first');
    const { running, orphan = false } = await this.host.fate();
    const { servedView = 0, count = 0, chosen = false } = readNote(directory) ?? {};
    const { disks, shape, backupRun } = storedRecord(directory);
    return {
      ...{ running: running || orphan, standby: standbyRecord(directory), servedView, count },
      layout: { disks, ...(shape && { shape }) },
      pastView: Math.max(shape?.view ?? 0, backupRun?.view ?? 0, chosen ? 0 : servedView),
    };
  }

  /** The disks as they are now, also while the guest runs. Errors: BACKUP_REFUSED while a backup reads them. */
  async examine(): Promise<DiskState> {
    // A backup gets its history through the same file.
    using _lock = this.lockArchive();
    if (!(await this.host.fate()).running)
      return this.stateOf(examineStopped(this.directory, disksOf(this.host)).history);
    const answer = await this.host
      .ask('disk-history', { since: 0 }, { timeoutMs: bounds.adminSlowMs })
      .catch(() => null);
    if (answer === null) return this.stateOf(null);
    const history: unknown = JSON.parse(readFileSync(answer.path, 'utf8'));
    rmSync(answer.path);
    return this.stateOf(isDiskHistory(history) ? history : null);
  }

  /** Also while the guest runs. Errors: DISK_FAILED. */
  read(name: string, offset: number, length: number): Uint8Array {
    const disk = disksOf(this.host).find((one) => one.name === name);
    if (disk === undefined) throw new FalconError('DISK_FAILED', `its disk ${name} was removed meanwhile`);
    return readDisk(disk, offset, length);
  }

  /** `bytes`: what the update writes to each disk of `layout`. Errors: DISK_FAILED. */
  requireRoom(layout: DiskLayout, bytes: readonly number[]): void {
    const next = this.disksWith(layout);
    requirePlaces(disksOf(this.host), next);
    requireUpdateRoom(next, bytes);
  }

  /** From now on the replica is started again when the session ends. `graceMs`: how long a shutdown may still take. */
  resumeAtEnd(powersOn: boolean, graceMs: number): void {
    this.resumption = { powersOn, graceMs };
  }

  /** A replica that is to resume also starts when its host boots. Errors: STOP_REFUSED, STOP_FAILED. */
  async stop(condition: StopCondition): Promise<void> {
    await this.find().stop(condition, { startsAtBoot: this.resumption !== null });
  }

  /** Keeps the daemon from starting, and recovers the disks. Errors: ALREADY_RUNNING, DISK_FAILED. */
  async hold(): Promise<HeldDisks> {
    if (this.held !== null) return this.held;
    const { directory } = this;
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const { running, orphan = false } = await this.host.fate();
    this.lock ??=
      running || orphan ? null : takeLock(nodePaths(this.host.place.directory, this.host.node.name).lock);
    if (this.lock === null) throw new FalconError('ALREADY_RUNNING', 'its replica was started meanwhile');
    this.followCommitted();
    const { place, node } = (this.host = this.find());
    makeStorageFolder(place, node);
    const settled = node.vm
      ? await settleDisks(directory, disksOf(this.host))
      : { history: null, isBlank: false };
    return (this.held = { ...settled, ...this.stateOf(settled.history) });
  }

  /** The disks get `layout` with the commit. Errors: BACKUP_REFUSED, DISK_FAILED. */
  async begin(layout: DiskLayout): Promise<void> {
    assert(this.held !== null, 'disks are held before they are updated');
    this.archiveLock = this.lockArchive();
    if (this.held.history === null) {
      requirePlaces(disksOf(this.host), this.disksWith(layout));
      this.setLayout({ disks: layout.disks });
    }
    const next = { disks: this.disksWith(layout), layout, follow: () => this.followCommitted() };
    this.update = await DiskUpdate.begin(this.directory, disksOf(this.host), this.held, next);
  }

  /** Errors: DISK_FAILED. */
  write(disk: number, writes: readonly PageWrite[]): void {
    assert(this.update !== null, 'an update has begun');
    this.update.write(disk, writes);
  }

  /** Errors: DISK_FAILED. */
  async commit(history: DiskHistory, variables: Uint8Array | null): Promise<void> {
    assert(this.update !== null, 'an update has begun');
    await this.update.commit(history, variables);
    this.update = null;
    this.host = this.find();
    this.archiveLock?.release();
    this.archiveLock = null;
  }

  /** For a member whose images are not updated. Errors: CONFIG_INVALID, CONFIG_UNREADABLE. */
  setLayout(layout: DiskLayout): void {
    assert(this.held !== null, "only a stopped member's layout is changed");
    const { place, node } = this.host;
    returningDisks(place, withLayout(place, layout), node.name).forEach(keepEarlierImage);
    storeLayout(place.directory, node.name, layout);
    this.host = this.find();
  }

  setStandby(record: StandbyRecord | null): void {
    assert(record === null || this.held !== null, 'only a stopped member becomes a standby');
    storeStandbyRecord(this.directory, record);
  }

  setSchedule(order: Parameters<typeof storeSchedule>[1]): void {
    assert(this.held !== null, "only a stopped member's record is changed");
    storeSchedule(this.directory, order);
  }

  /** Stores the repository and the schedule of a promoted site. */
  inherit(order: Parameters<typeof storeInheritance>[1]): void {
    assert(this.held !== null, "only a stopped member's record is changed");
    storeInheritance(this.directory, order);
  }

  /** Stores what `falcon boot --from` would: the next boot is from the disks of the member with the id `server`. */
  async choose(server: number, term: Term): Promise<void> {
    assert(this.held !== null, "only a stopped member's note is changed");
    assert(this.update === null, 'opening the note would drop what an update has staged');
    const notes = new DiskNoteFile(this.directory, disksOf(this.host));
    await notes.write({ ...notes.note, ...term, server, chosen: true, servedOp: 0 });
    if (notes.sealed !== null) await notes.seal(notes.sealed);
  }

  /** Drops an update that was not committed, and resumes the replica if that was ordered. Errors: DISK_FAILED, START_FAILED. */
  async end(): Promise<void> {
    const { update, resumption } = this;
    this.update = this.resumption = this.held = null;
    try {
      update?.close();
    } finally {
      for (const lock of [this.archiveLock, this.lock]) lock?.release();
      this.archiveLock = this.lock = null;
      if (resumption !== null) await this.resume(resumption.powersOn, resumption.graceMs);
    }
  }

  private get directory(): string {
    return nodePaths(this.host.place.directory, this.host.node.name).directory;
  }

  private stateOf(history: DiskHistory | null): DiskState {
    const [{ directory }, disks] = [this, disksOf(this.host)];
    return {
      ...{ history, names: disks.map(({ name }) => name), hasDevices: disks.some(isDevice) },
      origin: standbyRecord(directory)?.point ?? storedDiskOrigin(directory, this.host.node.name),
    };
  }

  private disksWith(layout: DiskLayout): DiskPlace[] {
    const { place, node } = this.host;
    const config = withLayout(place, layout);
    return diskPlaces({ ...place, config }, nodeNamed(config, node.name));
  }

  private followCommitted(): void {
    const layout = committedLayout(this.directory);
    if (layout !== null) storeLayout(this.host.place.directory, this.host.node.name, layout);
  }

  /** Errors: BACKUP_REFUSED. */
  private lockArchive(): Lock {
    mkdirSync(this.directory, { recursive: true, mode: 0o700 });
    const lock = lockArchive(backupSource(this.host.place, this.host.node.name));
    if (lock === null) throw new FalconError('BACKUP_REFUSED', 'a backup is reading its disks');
    return lock;
  }

  /** A shutdown that has begun is completed first. Otherwise the power-off would count as the guest's own. */
  private async resume(powersOn: boolean, graceMs: number): Promise<void> {
    const host = this.find();
    await host.start();
    const withdrawAt = monotonicMs() + graceMs;
    const isOn = async (): Promise<boolean> => {
      const status = await host.ask('status');
      if (status.power.desired === 'running') return true;
      if (
        status.role === 'primary' &&
        (verdictOf(status).outage === 'stopped' || monotonicMs() >= withdrawAt)
      )
        await host.ask('power', { desired: 'running' });
      return false;
    };
    const timeoutMs = graceMs + bounds.primaryWaitMs;
    if (
      powersOn &&
      !(await waitUntil(() => isOn().catch(() => false), { timeoutMs, everyMs: bounds.pollMs }))
    )
      throw new FalconError('START_FAILED', 'the VM stays off, since no primary has powered it on');
  }
}

function disksOf({ place, node }: LocalHost): DiskPlace[] {
  return diskPlaces(place, node);
}
