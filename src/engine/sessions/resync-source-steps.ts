/** Carries out the steps of a resync's source (src/transfer/resync-source.ts). */
import type { Milliseconds } from '../../consensus/types.js';
import { messageOf } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import { extentsOfSlice } from '../../transfer/resync-slices.js';
import type { EffectOf, ResyncSourceStep, TransferRecord } from '../../transfer/types.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { SessionContext, SessionPorts } from './session-context.js';
import { logTransfer, TransferWaiters } from './transfer-waiters.js';

/** The number of random bytes in the id of a branch of disk generations. */
const branchIdBytes = 6;

export function branchIdOf(random: Uint8Array): number {
  return Buffer.from(random).readUIntLE(0, branchIdBytes);
}

type CaptureStep = EffectOf<Extract<ResyncSourceStep, { type: 'capture' }>>;

export class ResyncSourceSteps {
  /** The records of finished resyncs, newest last. */
  readonly records: TransferRecord[] = [];
  readonly waiters: TransferWaiters;
  private readonly driver: SessionContext;
  private readonly ports: SessionPorts;
  /** The session whose checkpoint is being taken, and when that was requested. */
  private capturing: {
    readonly session: SessionId;
    readonly at: Milliseconds;
    readonly finish: () => void;
  } | null = null;
  private stopped = false;

  constructor(driver: SessionContext, ports: SessionPorts) {
    this.driver = driver;
    this.ports = ports;
    this.waiters = new TransferWaiters(driver.options.recordsMax);
  }

  /** Releases all waiters, because the data plane will send no more answers. */
  stop(): void {
    this.stopped = true;
    this.capturing?.finish();
    this.waiters.dismiss();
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
      case 'add-extents':
        return plane.transferLimitDisks(session, effect.extents);
      case 'throttle':
        this.ports.log('info', 'the guest is throttled for a resync', { percent: effect.percent });
        return queue.enqueue((guest) => guest.throttle(effect.percent));
      case 'collect':
        return this.driver.withGuest(session, async (guest) => ({
          type: 'collected',
          pages: await queue.collect(guest, session),
        }));
      case 'capture':
        return this.driver.withGuest(session, (guest) => this.capture(guest, effect));
      case 'send-state':
        return this.sendState(session);
      case 'record':
        return this.onFinished(effect.record);
    }
  }

  /**
   * Occupies the guest's queue until the checkpoint is taken, because no collection of the dirty log may
   * overlap it. A guest that takes no checkpoints is paused for that time.
   */
  private async capture(guest: GuestRunner, step: CaptureStep): Promise<null> {
    const { plane, queue, keeper } = this.ports;
    const paused = !plane.progress().stream.takesCheckpoints;
    const at = this.ports.now();
    try {
      if (paused) {
        const freeze = queue.freeze(guest, step.session, this.driver.options.files.state);
        await Promise.all([freeze.paused, freeze.collected, freeze.saved]);
      }
      await new Promise<void>((finish) => this.requestCheckpoint(step, paused, { at, finish }));
    } finally {
      this.capturing = null;
      const resumed = paused && keeper.runs ? queue.resume(guest) : null;
      plane.transferRelease(step.session);
      await resumed;
    }
    this.driver.turns.end(step.session);
    return null;
  }

  private requestCheckpoint(
    { session, peer, op, round }: CaptureStep,
    paused: boolean,
    waiter: { readonly at: Milliseconds; readonly finish: () => void },
  ): void {
    const { plane, queue } = this.ports;
    const passive = this.driver.sessions.find((one) => one.session === session)?.passive;
    if (passive === undefined || this.stopped) return waiter.finish();
    this.capturing = { session, ...waiter };
    queue.bases.set(peer, op);
    queue.stream.begins();
    this.driver.repairs.synced(peer);
    this.ports.captures({ session, peer, op, passive });
    plane.transferCapture(session, round, passive, paused);
  }

  /** Must run before any later event of the data plane, which may report later writes to the disks. */
  private sendState(session: SessionId): void {
    const { plane, queue, disks } = this.ports;
    const { state } = this.driver.options.files;
    const status = this.driver.sessions.find((one) => one.session === session);
    const { capturing } = this;
    if (capturing?.session !== session || status === undefined) return;
    capturing.finish();
    queue.recordCheckpoint(status.peer);
    try {
      if (queue.generations !== null && status.generation !== null) {
        queue.generations.advance(branchIdOf(this.driver.options.key()));
        queue.durable?.reportedUntil(capturing.at);
        disks?.files.attach(state, queue.generations.export(status.generation));
      }
    } catch (error) {
      return this.driver.answer(session, { type: 'failed', why: messageOf(error) });
    }
    plane.transferSend(session, state);
  }

  private onFinished(record: TransferRecord): void {
    if (this.capturing?.session === record.session) this.capturing.finish();
    this.records.push(record);
    if (this.records.length > this.driver.options.recordsMax) this.records.shift();
    if (record.continues !== true) this.waiters.notify(record);
    if (record.ok) this.ports.resynced(record);
    // Dirty tracking restarts only with the checkpoint at the `vm-sync` log entry, so an earlier failure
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
