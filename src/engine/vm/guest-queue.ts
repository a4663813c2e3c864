/**
 * What the guest is told, one after the other, in the order in which it was asked for: a guest must not be resumed
 * before the stop that is under way. Every collection of its dirty log passes through here, so that no write is missed
 * from the start of a hypervisor process to its end.
 */
import type { NodeId } from '../../consensus/types.js';
import { DiskGenerations } from '../../guest/generations.js';
import { mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { GuestCallbacks, GuestRunner } from '../../ports/guest.js';
import type { StreamCommands } from '../../ports/stream.js';
import { lanes } from '../../backups/session-queue.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { Op } from '../../wire/viewstamp.js';
import { DurableGenerations } from './durable-generations.js';
import { StreamCalls } from './stream-calls.js';
import type { EnginePorts, TransferFiles } from '../types.js';

/** The answers of a guest that is made to stand still, in the order in which they come. */
export interface Freeze {
  readonly session: SessionId;
  readonly paused: Promise<void>;
  /** Pages that it had changed by then. */
  readonly collected: Promise<number>;
  readonly saved: Promise<unknown>;
}

export interface QueuePorts extends Pick<EnginePorts, 'guest' | 'disks' | 'log'> {
  readonly plane: Pick<DataPlane, 'progress' | 'transferCollected' | 'transferForget' | 'transferRebase'> &
    Omit<StreamCommands, 'streamDrop' | 'streamCover'>;
  /** The guest cannot be resumed. */
  stuck(): void;
}

/** A session collects at most twice before the data plane has answered it, and so has read the files. So does a backup. */
export const dirtyFiles = 2 * (lanes.length + 1);

export class GuestQueue {
  /** The vm-sync at which this guest and a peer's were equal last, and every change since is known. */
  readonly bases = new Map<NodeId, Op>();
  /** null: there are no disks here. */
  readonly generations: DiskGenerations | null = null;
  readonly durable: DurableGenerations | null = null;
  readonly stream: StreamCalls;
  private readonly ports: QueuePorts;
  private readonly dirtyPath: TransferFiles['dirty'];
  private readonly replicated: () => boolean;
  private logging = false;
  private collections = 0;
  private finished = 0;
  /** Pages of all collections, and how many there were when a peer's copy was made. */
  private changed = 0;
  private readonly copiedAt = new Map<NodeId, number>();
  private last: Promise<void> = Promise.resolve();
  private queued = 0;

  /** `replicated`: another member can run the guest. */
  constructor(ports: QueuePorts, dirtyPath: TransferFiles['dirty'], replicated: () => boolean) {
    this.ports = ports;
    this.stream = new StreamCalls(ports.plane);
    this.dirtyPath = dirtyPath;
    this.replicated = replicated;
    const { disks, guest } = ports;
    if (disks === null || guest === null) return;
    this.generations = new DiskGenerations(guest.disks.map(({ bytes }) => bytes / mebibyte));
    const history = disks.sealed ?? disks.crashRecord.recovered;
    if (history !== null) this.generations.adopt(history);
    this.durable = new DurableGenerations(this.generations, disks.crashRecord, ports.log);
  }

  get busy(): boolean {
    return this.queued > 0;
  }

  /** Settles when all that has been enqueued is done. */
  get drained(): Promise<void> {
    return this.last;
  }

  /** The dirty log is on. */
  get tracking(): boolean {
    return this.logging;
  }

  /** How many collections have been answered. */
  get collected(): number {
    return this.finished;
  }

  enqueue(work: (guest: GuestRunner) => Promise<void>): void {
    const { guest } = this.ports;
    if (guest === null) return;
    this.queued++;
    this.last = this.last
      .then(() => work(guest))
      .catch((error: unknown) => this.ports.log('warn', messageOf(error)))
      .finally(() => this.queued--);
  }

  /** Nothing is known of what the guest's memory has in common with any peer's. */
  forgetBases(): void {
    this.bases.clear();
    this.ports.plane.transferForget(null);
  }

  /** The common point with the peer is this epoch of the stream, and no longer a vm-sync. */
  rebase(peer: NodeId, epoch: number): void {
    this.bases.delete(peer);
    this.ports.plane.transferRebase(peer, epoch);
  }

  // ---- for work that is enqueued

  async start(guest: GuestRunner, callbacks: GuestCallbacks): Promise<void> {
    await this.replace(guest, () => {
      this.logging = this.needsLog;
      return guest.start(callbacks, this.logging);
    });
  }

  async resumeAdopted(guest: GuestRunner): Promise<void> {
    this.durable?.closeGap();
    try {
      if (this.needsLog) await this.collect(guest, 0);
    } finally {
      await this.resume(guest);
    }
  }

  /** The guest stays for the next daemon. */
  async leave(guest: GuestRunner): Promise<void> {
    await this.closeLog(guest, () => this.generations?.forget());
    this.durable?.closeGap();
  }

  async prepare(guest: GuestRunner, callbacks: GuestCallbacks, inherits = false): Promise<void> {
    this.forgetBases();
    await this.replace(guest, () => guest.prepare(callbacks, inherits));
  }

  async stop(guest: GuestRunner): Promise<void> {
    await this.replace(guest, () => guest.stop());
  }

  /** After such a fault the dirty log is not trusted. */
  async quarantine(guest: GuestRunner): Promise<void> {
    this.logging = false;
    this.generations?.forget();
    await guest.freeze();
  }

  /** A migration needs QEMU's dirty log for itself. The next session turns it on again. */
  async untrack(guest: GuestRunner): Promise<void> {
    if (!this.logging) return;
    this.logging = false;
    this.generations?.forget();
    this.forgetBases();
    await this.stream.quiesce();
    await guest.dirtyStop();
  }

  /** The dirty log restarts with the new size while the guest is paused. No session may run. */
  async growDisk(guest: GuestRunner, name: string, bytes: number): Promise<void> {
    const { logging } = this;
    this.forgetBases();
    await this.closeLog(guest, () => this.generations?.forget());
    try {
      if (logging) await guest.dirtyStop();
      const { zeroed } = await guest.growDisk(name, bytes);
      const disk = guest.disks.findIndex((one) => one.name === name);
      this.generations?.grow(disk, bytes / mebibyte, zeroed);
    } finally {
      if (logging) await this.collect(guest, 0).finally(() => this.resume(guest));
    }
  }

  /** Pages changed since the last collection, told to the native side; 0 when only now changes begin to be noted. */
  async collect(guest: GuestRunner, session: SessionId): Promise<number> {
    try {
      if (!this.logging) {
        await guest.dirtyStart();
        this.logging = true;
        return 0;
      }
      const { file, pages } = await this.takeLog(guest);
      this.changed += pages;
      this.ports.plane.transferCollected(session, file);
      return pages;
    } catch (error) {
      // It may have been done all the same: then nobody knows of these changes any more, whatever they are counted against.
      this.generations?.forget();
      this.forgetBases();
      throw error;
    }
  }

  /**
   * Stop, changes and state are asked for at once: a guest carries out what it is told in that order, and nobody waits for
   * an answer before the next is asked. What comes of it counts even if its session is given up meanwhile.
   */
  freeze(guest: GuestRunner, session: SessionId, stateFile: string): Freeze {
    // Who has given up asks for none of them.
    const asked = <T>(answer: Promise<T>): Promise<T> => {
      answer.catch(() => undefined);
      return answer;
    };
    const paused = asked(guest.pause());
    const collected = asked(this.collect(guest, session));
    // QEMU has one file for its dirty log: another session's collection must not overtake this one's answer.
    const settled = paused.finally(() => collected.catch(() => undefined));
    return { session, paused: asked(settled), collected, saved: asked(guest.saveState(stateFile)) };
  }

  /** A copy for this peer is made now. */
  copied(peer: NodeId): void {
    this.copiedAt.set(peer, this.allChanged);
  }

  /** At most so many pages have been changed and collected since. */
  changedSince(peer: NodeId): number {
    return this.allChanged - (this.copiedAt.get(peer) ?? 0);
  }

  async resume(guest: GuestRunner): Promise<void> {
    try {
      await guest.resume().catch(() => guest.resume());
    } catch (error) {
      this.ports.stuck();
      throw error;
    }
  }

  /** From the guest's first instruction on. A VM on one host has a lineage for its incremental backups. */
  private get needsLog(): boolean {
    return this.generations !== null && (this.replicated() || this.generations.lineage.length > 0);
  }

  private get allChanged(): number {
    return this.changed + this.ports.plane.progress().stream.totals.pages;
  }

  private async takeLog(guest: GuestRunner): Promise<{ file: string; pages: number }> {
    const file = this.dirtyPath(this.collections++ % dirtyFiles);
    const { pages } = await guest.dirtyCollect(file);
    this.finished++;
    const { disks } = this.ports;
    const diskBytes = guest.disks.reduce((sum, { bytes }) => sum + bytes, 0);
    if (disks !== null) this.generations?.written(disks.files.dirtyExtents(file, guest.ramBytes, diskBytes));
    return { file, pages };
  }

  /** `end` ends the hypervisor. If that has crashed or hangs, the write intents then bound what it has not reported. */
  private async replace(guest: GuestRunner, end: () => Promise<void>): Promise<void> {
    await this.closeLog(guest, () => this.durable?.lostWrites());
    try {
      await end();
    } finally {
      this.durable?.closeGap();
    }
  }

  /** Stops the guest and notes its last writes, or calls `onLost`. */
  private async closeLog(guest: GuestRunner, onLost: () => void): Promise<void> {
    const { logging, generations } = this;
    this.logging = false;
    if (!logging || generations === null) return this.stream.quiesce();
    try {
      await guest.quiesce();
      await this.takeLog(guest);
    } catch (error) {
      onLost();
      this.ports.log('info', `the guest's last writes to its disks were not reported: ${messageOf(error)}`);
    }
    await this.stream.quiesce();
  }
}

/** What the guests of two replicas must have in common for one to become the other. */
export function machineOf(machine: string, guest: GuestRunner): string {
  const sizes = guest.disks.map(({ name, bytes }) => `, ${name} ${bytes / mebibyte} MiB`);
  return `${machine}${sizes.join('')}`;
}
