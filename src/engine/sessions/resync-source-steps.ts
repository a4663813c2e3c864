/** Carries out the steps of a resync's source (src/transfer/resync-source.ts). */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { assert } from '../../lib/assert.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import { extentsOfSlice } from '../../transfer/repair-slices.js';
import type { Answer, EffectOf, ResyncSourceStep, TransferRecord } from '../../transfer/types.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { Op } from '../../wire/viewstamp.js';
import type { Freeze } from '../vm/guest-queue.js';
import type { SessionContext, SessionPorts } from './session-context.js';
import { logTransfer, TransferWaiters } from './transfer-waiters.js';

/** The number of random bytes in the id of a branch of disk generations. */
const branchIdBytes = 6;

export function branchIdOf(random: Uint8Array): number {
  return Buffer.from(random).readUIntLE(0, branchIdBytes);
}

export class ResyncSourceSteps {
  /** The records of finished resyncs, newest last. */
  readonly records: TransferRecord[] = [];
  readonly waiters: TransferWaiters;
  private readonly driver: SessionContext;
  private readonly ports: SessionPorts;
  /** The pending results of the last pause that a session requested. */
  private freeze: Freeze | null = null;
  /** When that pause was requested. */
  private pausedAt: Milliseconds = 0;
  /** The session whose checkpoint is being sent; null once all of its pages have been sent. */
  private sending: { readonly session: SessionId; readonly peer: NodeId } | null = null;
  private dropped: Promise<void> = Promise.resolve();
  private settling: { readonly session: SessionId; readonly resolve: () => void } | null = null;

  constructor(driver: SessionContext, ports: SessionPorts) {
    this.driver = driver;
    this.ports = ports;
    this.waiters = new TransferWaiters(driver.options.recordsMax);
  }

  /** Releases all waiters, because the data plane will send no more answers. */
  stop(): void {
    this.settling?.resolve();
    this.waiters.dismiss();
  }

  observe({ type, session }: TransferPlaneEvent): void {
    if (type === 'transfer-settled' && this.settling?.session === session) this.settling.resolve();
    if (type === 'transfer-sent' && this.sending?.session === session) this.sending = null;
  }

  carryOut(effect: EffectOf<ResyncSourceStep>): void {
    const { plane, queue } = this.ports;
    const { session } = effect;
    switch (effect.type) {
      case 'open':
        return this.driver.open(effect, {
          lane: effect.lane,
          mustStage: effect.holdsInput,
          urgent: effect.urgent,
        });
      case 'rebase':
        return queue.rebase(effect.peer, effect.epoch);
      case 'add-slice':
        return plane.transferLimitDisks(
          session,
          extentsOfSlice(effect.slice, this.driver.options.core.sliceMiB, queue.generations?.extents ?? 0),
        );
      case 'throttle':
        this.ports.log('info', 'the guest is throttled for a resync', { percent: effect.percent });
        return queue.enqueue((guest) => guest.throttle(effect.percent));
      case 'collect':
        return this.driver.withGuest(session, async (guest) => {
          const asked = this.freeze?.session === session ? this.freeze.collected : null;
          return { type: 'collected', pages: await (asked ?? queue.collect(guest, session)) };
        });
      case 'pause':
        return this.driver.withGuest(session, async (guest) => {
          this.pausedAt = this.ports.now();
          this.freeze = queue.freeze(guest, session, this.driver.options.files.state);
          await this.freeze.paused;
          return { type: 'paused' };
        });
      case 'save':
        return this.driver.withGuest(session, () => this.save(session));
      case 'send-state':
        return this.sendState(effect);
      case 'resume':
        return this.resume(session);
      case 'record':
        return this.onFinished(effect.record);
    }
  }

  private async save(session: SessionId): Promise<Answer> {
    assert(this.freeze?.session === session, 'a state is saved of a guest that stands still');
    await this.freeze.saved;
    const { generations } = this.ports.queue;
    const common = this.driver.sessions.find((one) => one.session === session)?.generation ?? null;
    if (generations !== null && common !== null) {
      generations.advance(branchIdOf(this.driver.options.key()));
      this.ports.queue.durable?.reportedUntil(this.pausedAt);
      this.ports.disks?.files.attach(this.driver.options.files.state, generations.export(common));
    }
    return { type: 'saved' };
  }

  private sendState({ session, peer, op }: EffectOf<{ readonly op: Op }>): void {
    const { plane, queue } = this.ports;
    const passive = this.driver.sessions.some((one) => one.session === session && one.passive);
    queue.bases.set(peer, op);
    queue.recordCheckpoint(peer);
    if (passive) queue.stream.begins();
    this.sending = { session, peer };
    this.ports.captures({ session, peer, op, passive });
    plane.transferSend(session, this.driver.options.files.state, passive);
  }

  private resume(session: SessionId): void {
    const { plane, queue, keeper } = this.ports;
    this.dropUnsentCheckpoint(session);
    this.driver.withGuest(session, async (guest) => {
      await this.dropped;
      const resumed = keeper.runs ? queue.resume(guest) : null;
      // Input need not wait for QEMU's reply: the frames are then ready when the guest resumes.
      plane.transferRelease(session);
      await resumed;
      this.driver.turns.end(session);
      return { type: 'resumed' };
    });
  }

  /**
   * Drops the connection if the guest is to resume before its last pages and its state have been sent. The
   * fabric could otherwise read a page after the guest has changed it, which would make the checkpoint
   * inconsistent. The target would not notice: it applies a complete checkpoint without asking the source.
   */
  private dropUnsentCheckpoint(session: SessionId): void {
    const { sending } = this;
    if (sending?.session !== session) return;
    this.sending = null;
    this.ports.dropConnection(sending.peer, 'the guest resumed before its pages were sent');
    // The resume must wait for the drop: QEMU reacts quickly, while the data plane may be waiting for a CPU.
    this.dropped = new Promise((resolve) => (this.settling = { session, resolve }));
    this.ports.plane.transferSettle(session);
  }

  private onFinished(record: TransferRecord): void {
    this.records.push(record);
    if (this.records.length > this.driver.options.recordsMax) this.records.shift();
    if (record.continues !== true) this.waiters.notify(record);
    if (record.ok) this.ports.resynced(record);
    // Dirty tracking restarts only when the guest pauses at the `vm-sync` log entry, so an earlier failure
    // leaves the last checkpoint shared with the peer valid.
    else if (record.op !== 0) {
      this.ports.queue.bases.delete(record.peer);
      this.ports.plane.transferForget(record.peer);
      this.ports.plane.streamDrop(record.peer);
    }
    logTransfer(this.ports, record);
    this.ports.activity?.({ type: 'session', record });
  }
}
