/**
 * A command's hold on one member of this host, for a revert, an update of a standby, or a promotion. It ends with the
 * command's lock (serve.ts), so the host starts the replica again if the command dies or stalls.
 */
import { mkdirSync } from 'node:fs';

import { DiskNoteFile, readNote } from '../adapters/disks/disk-files.js';
import { DiskUpdate, readDisk, requireUpdateRoom, settleDisks } from '../adapters/disks/disk-update.js';
import type { DiskHistory, PageWrite, SettledDisks } from '../adapters/disks/disk-update.js';
import { takeLock } from '../adapters/lock.js';
import type { Lock } from '../adapters/lock.js';
import { lockArchive } from '../adapters/snapshot/disk-archive.js';
import { verdictOf } from '../api/admin/protection.js';
import { diskPlaces, nodePaths } from '../api/directory/cluster.js';
import { standbyRecord, storeStandbyRecord } from '../api/directory/standby.js';
import type { StandbyRecord } from '../api/directory/standby.js';
import { storedDiskOrigin, storeInheritance } from '../api/directory/stored-record.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { DiskPlace } from '../lib/disks.js';
import { FalconError } from '../lib/errors.js';
import { monotonicMs, waitUntil } from '../lib/time.js';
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
}

export interface HeldDisks extends SettledDisks {
  /** What is known of damage to these disks, as a point records it. */
  readonly origin: ReturnType<typeof storedDiskOrigin>;
}

export class DiskSession {
  private readonly find: () => LocalHost;
  /** They exclude the daemon and backups. */
  private readonly locks: Lock[] = [];
  /** As `open` or `hold` has found it. */
  private host: LocalHost;
  private held: HeldDisks | null = null;
  private update: DiskUpdate | null = null;
  /** null: the replica stays as it is when the session ends. */
  private resumption: { readonly powersOn: boolean; readonly graceMs: number } | null = null;

  /** `find` reads the replica's configuration, which its daemon may change until `hold`. */
  constructor(find: () => LocalHost) {
    this.find = find;
    this.host = find();
  }

  /** Errors: CHANGE_REFUSED. */
  async open(): Promise<MemberState> {
    this.host = this.find();
    const { directory } = this;
    if (new Permit(this.host.place, this.host.node).isNeeded)
      throw new FalconError('CHANGE_REFUSED', 'a fleet manages it; run falcon vm remove first');
    const { running, orphan = false } = await this.host.fate();
    const { servedView = 0, count = 0 } = readNote(directory) ?? {};
    return { running: running || orphan, standby: standbyRecord(directory), servedView, count };
  }

  /** Also while the guest runs. Errors: DISK_FAILED. */
  read(disk: number, offset: number, length: number): Uint8Array {
    return readDisk(disksOf(this.host)[disk]!, offset, length);
  }

  /** Errors: DISK_FAILED. */
  requireRoom(bytes: readonly number[]): void {
    requireUpdateRoom(disksOf(this.host), bytes);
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
    const lock =
      running || orphan ? null : takeLock(nodePaths(this.host.place.directory, this.host.node.name).lock);
    if (lock === null) throw new FalconError('ALREADY_RUNNING', 'its replica was started meanwhile');
    this.locks.push(lock);
    const { place, node } = (this.host = this.find());
    makeStorageFolder(place, node);
    const settled = node.vm
      ? await settleDisks(directory, disksOf(this.host))
      : { history: null, isBlank: false };
    const origin = standbyRecord(directory)?.point ?? storedDiskOrigin(directory, node.name);
    return (this.held = { ...settled, origin });
  }

  /** Errors: BACKUP_REFUSED, DISK_FAILED. */
  async begin(): Promise<void> {
    assert(this.held !== null, 'disks are held before they are updated');
    const lock = lockArchive(backupSource(this.host.place, this.host.node.name));
    if (lock === null) throw new FalconError('BACKUP_REFUSED', 'a backup is reading its disks');
    this.locks.push(lock);
    this.update = await DiskUpdate.begin(this.directory, disksOf(this.host), this.held);
  }

  /** Errors: DISK_FAILED. */
  write(disk: number, writes: readonly PageWrite[]): void {
    assert(this.update !== null, 'an update has begun');
    this.update.write(disk, writes);
  }

  /** Errors: DISK_FAILED. */
  commit(history: DiskHistory, variables: Uint8Array | null): Promise<void> {
    assert(this.update !== null, 'an update has begun');
    return this.update.commit(history, variables);
  }

  setStandby(record: StandbyRecord | null): void {
    assert(record === null || this.held !== null, 'only a stopped member becomes a standby');
    storeStandbyRecord(this.directory, record);
  }

  /** Stores the repository and the schedule of a promoted site. */
  inherit(order: Parameters<typeof storeInheritance>[1]): void {
    assert(this.held !== null, "only a stopped member's record is changed");
    storeInheritance(this.directory, order);
  }

  /** Stores what `falcon boot --from` would: the next boot is from the disks of the member with the id `server`. */
  async choose(server: number, term: Term): Promise<void> {
    assert(this.held !== null, "only a stopped member's note is changed");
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
      for (const lock of this.locks.splice(0)) lock.release();
      if (resumption !== null) await this.resume(resumption.powersOn, resumption.graceMs);
    }
  }

  private get directory(): string {
    return nodePaths(this.host.place.directory, this.host.node.name).directory;
  }

  /** A shutdown that has begun is completed first. Otherwise the power-off would count as the guest's own. */
  private async resume(powersOn: boolean, graceMs: number): Promise<void> {
    const host = this.find();
    await host.start();
    const withdrawAt = monotonicMs() + graceMs;
    const isOn = async (): Promise<boolean> => {
      const status = await host.ask('status');
      if (status.power === undefined || status.power.desired === 'running') return true;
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
