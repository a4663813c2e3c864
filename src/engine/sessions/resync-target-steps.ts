/** Carries out the steps of a resync's target (src/transfer/resync-target.ts). */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { commonGeneration } from '../../guest/generations.js';
import { assert } from '../../lib/assert.js';
import { bounds } from '../../lib/bounds.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { TargetStatus } from '../../transfer/resync-target.js';
import type { Answer, EffectOf, OpenStep, ResyncTargetStep, TargetSetting } from '../../transfer/types.js';
import { type SessionId, viewOfSession } from '../../wire/transfer-messages.js';
import type { Op } from '../../wire/viewstamp.js';
import { PassiveGuest } from './passive-guest.js';
import type { SessionContext, SessionPorts } from './session-context.js';

const unrecorded = 'DISK_FAILED the resync cannot be recorded';

const noRoom = /No space left on device|Disk quota exceeded/;

/** Matches the only errors that are known not to come from the writeback of an image. */
const refusedForRoom = /^DISK_FAILED (?!force ).*: (No space left on device|Disk quota exceeded)$/;

export class ResyncTargetSteps {
  readonly passive: PassiveGuest;
  private readonly driver: SessionContext;
  private readonly ports: SessionPorts;
  /** The guest was running before the session, so its NIC rings hold frames from before the checkpoint. */
  private kept = false;
  /** Whether the image volumes of both sides had free space before the session staged anything. */
  private hadRoom = false;
  /**
   * The `ramPath`, which identifies a QEMU process, of the guest whose image may have had a writeback error.
   */
  private unflushable: string | null = null;
  private stalledUntil: Milliseconds = -Infinity;
  /** The checkpoint that arrived last. */
  private arrived = { op: 0, bootOp: 0, atomic: false };
  /**
   * When the session last made progress. This approximates the source's pause, because the last round
   * directly follows the `vm-sync` log entry at which the source pauses.
   */
  private progressAt: Milliseconds = Infinity;
  /**
   * The newest `vm-sync` log entry, and when it was delivered. The resync's source paused at about that time.
   */
  private lastVmSync: { readonly op: Op; readonly at: Milliseconds } | null = null;

  constructor(driver: SessionContext, ports: SessionPorts) {
    this.driver = driver;
    this.ports = ports;
    this.passive = new PassiveGuest(driver.options.files.state, ports);
  }

  /** Whether a resync has just failed to write, or `cannotFlush` holds. The next resync waits meanwhile. */
  get stalled(): boolean {
    return this.ports.now() < this.stalledUntil || this.cannotFlush;
  }

  /**
   * Whether the current QEMU can no longer flush its disks. Linux reports a writeback error to every
   * descriptor that was open, and QEMU then fails all later flushes. Only a new QEMU process recovers from
   * that.
   */
  get cannotFlush(): boolean {
    return this.unflushable !== null && this.unflushable === this.ports.guest?.ramPath;
  }

  /**
   * Called when the data plane retries a disk write. The guest's flag `disk-stalled` is cleared once the
   * checkpoint is loaded.
   */
  onWriteRetried(why: string): void {
    if (!refusedForRoom.test(why)) this.unflushable = this.ports.guest?.ramPath ?? null;
    if (this.driver.receiving?.phase === 'applying') this.ports.keeper.set('disk-stalled', true);
  }

  onVmSync(op: Op): void {
    this.lastVmSync = { op, at: this.ports.now() };
  }

  /**
   * Called when the log delivers a `vm-boot` entry. Returns whether the running resync brings a state that is
   * newer than that boot.
   */
  onVmBoot(op: Op): boolean {
    const status = this.driver.receiving;
    if (status === null) return false;
    const older = (status.phase === 'applying' || status.phase === 'loading') && this.arrived.op < op;
    this.driver.answer(
      status.id,
      older ? { type: 'failed', why: 'the VM has booted again' } : { type: 'outrun' },
    );
    return !older;
  }

  observe(event: TransferPlaneEvent): void {
    const { keeper, disks } = this.ports;
    const now = this.ports.now();
    const { session } = event;
    if (this.driver.receiving?.id !== session) {
      if (event.type === 'transfer-outrun' && keeper.runs) keeper.end({ cause: 'log-gap' });
      return;
    }
    if (event.type === 'transfer-progress') this.progressAt = now;
    if (event.type === 'transfer-arrived') this.arrived = event;
    if (event.type === 'transfer-applied') disks?.endApply(true);
    if (event.type === 'transfer-failed' && event.code === 'DISK_FAILED') this.onDiskFailure(now, event.why);
    if (event.type === 'transfer-installed')
      this.withGuest(session, (guest, status) => this.resume(guest, status));
  }

  private onDiskFailure(now: Milliseconds, why: string): void {
    this.stalledUntil = now + bounds.diskRetryMs;
    this.ports.keeper.send({ type: 'condition', condition: 'disk-stalled', until: this.stalledUntil });
    // The volume may have room for the disks, but not for staging them. If no guest is kept here, invalidate
    // the disks, so that the next session writes them in place. On a full volume that would fail too, and
    // would only destroy consistent disks.
    if (!this.kept && this.hadRoom) this.ports.disks?.stagingFailed(noRoom.test(why));
  }

  guestFor(): ReturnType<TargetSetting['guest']> {
    const { keeper } = this.ports;
    if (this.passive.activating || this.driver.repairs.isPausing || this.stalled) return 'busy';
    switch (keeper.state.phase) {
      case 'quarantined':
        return 'frozen';
      case 'running':
        return 'live';
      case 'absent':
      case 'adopted':
        return 'none';
      default:
        return 'busy';
    }
  }

  carryOut(effect: EffectOf<ResyncTargetStep>): void {
    const { keeper, queue, disks } = this.ports;
    const { session } = effect;
    switch (effect.type) {
      case 'prepare':
        return this.prepare(effect);
      case 'open':
        return this.open(effect);
      case 'overwrite':
        return this.overwrite(session, effect.peer);
      case 'apply':
        keeper.send({ type: 'checkpoint-arrived' });
        this.ports.loads(viewOfSession(session), this.driver.receiving?.peer ?? null);
        return void this.apply(session);
      case 'load':
        return this.withGuest(session, (guest, status) => this.load(guest, status));
      case 'restore':
        if (keeper.runs && !keeper.has('passive')) queue.enqueue((guest) => queue.resume(guest));
        return;
      case 'discard':
        disks?.endApply(false);
        return keeper.end({ cause: 'no-state', detail: 'its resync was aborted' });
    }
  }

  /**
   * Abandons the local guest. The session's core accepts no offer for which src/guest/disruptions.ts would
   * refuse that. If it has, the daemon stops before the session touches the guest.
   */
  private overwrite(session: SessionId, from: NodeId): void {
    const { keeper } = this.ports;
    const source = { from, view: viewOfSession(session), primary: this.driver.followed };
    keeper.send({ type: 'overwritten', source });
    assert(keeper.state.phase === 'receiving', 'only the current primary overwrites a guest');
  }

  /** Pauses the running guest, or starts an empty one to receive the checkpoint. */
  private prepare(effect: EffectOf<Extract<ResyncTargetStep, { type: 'prepare' }>>): void {
    const { session, peer, keep, continues, baseOp } = effect;
    const { keeper, plane, queue, disks } = this.ports;
    assert(!this.passive.activating, 'no resync replaces a guest that is being activated');
    this.kept = keep;
    this.hadRoom = this.ports.imagesHaveRoom(peer);
    this.progressAt = Infinity;
    if (keep) plane.transferRest(session);
    else if (!continues) this.overwrite(session, peer);
    this.withGuest(session, async (guest, { offer: { lineage, stream } }) => {
      if (keep) await Promise.all([guest.pause(), queue.tracking ? queue.collect(guest, session) : null]);
      else if (!continues || !this.driver.options.core.closesAtOnce)
        await queue.prepare(guest, keeper.callbacks(0), continues);
      await queue.stream.quiesce();
      const epoch = keep ? commonGeneration(plane.progress().stream.lineage, stream?.epochs ?? []) : 0;
      if (epoch > 0) queue.rebase(peer, epoch);
      if (!keep && (await disks?.beginInitialSync()) === false) return { type: 'failed', why: unrecorded };
      if (disks?.note.content !== 'whole') queue.generations?.forget();
      return {
        type: 'prepared',
        based: epoch > 0 || (baseOp !== 0 && queue.bases.get(peer) === baseOp),
        ...(epoch > 0 && { epoch }),
        ...(lineage && { generation: commonGeneration(queue.generations?.lineage ?? [], lineage) }),
      };
    });
  }

  private open(effect: EffectOf<OpenStep>): void {
    const { guest, queue, disks } = this.ports;
    const { offer, based, generation = 0 } = this.driver.receiving!;
    const places = guest?.disks ?? [];
    this.driver.open(effect, {
      based,
      disks: this.kept || disks === null ? places : disks.placesForInitialSync(places),
      diskChanges: !based && generation > 0 ? queue.generations?.changedSince(generation) : undefined,
      beside: this.kept ? this.driver.options.files.beside : '',
      mustStage: offer.keep,
      journal: places[0] && `${places[0].beside}.journal`,
      variables: places[0] && guest?.variables,
    });
  }

  private async apply(session: SessionId): Promise<void> {
    const { plane, queue, disks } = this.ports;
    const recorded = disks === null || (await disks.beginApply(this.arrived.atomic));
    if (!this.driver.isCurrent(session)) return;
    if (!recorded) return this.driver.answer(session, { type: 'failed', why: unrecorded });
    // Until the checkpoint is loaded, the disks match no known generation.
    queue.generations?.forget();
    plane.transferApply(session);
  }

  private async load(guest: GuestRunner, { id: session, offer }: TargetStatus): Promise<null> {
    const { lineage, stream } = offer;
    const { plane, queue, disks } = this.ports;
    const { state } = this.driver.options.files;
    const history = lineage === undefined ? undefined : disks?.files.detach(state);
    if (this.kept) plane.transferRings(session);
    // The commands are issued together, since the guest executes them in order.
    await Promise.all([
      this.kept ? guest.restartRings() : null,
      // From here on, changes are tracked against this checkpoint, which both sides now share. That includes
      // the pages that KVM writes during the load.
      queue.collect(guest, 0),
      guest.loadState(state),
    ]);
    queue.bases.clear();
    if (history === undefined) queue.generations?.forget();
    else queue.generations?.adopt(history);
    queue.durable?.reportedUntil(this.ports.now());
    // A passive guest has loaded this state too, which proves that it can load a checkpoint.
    const passive = stream?.passive ?? false;
    if (passive) queue.stream.begins();
    plane.transferInstall(session, passive);
    return null;
  }

  /**
   * Resumes the guest, or leaves it passive. Called once the source's TCP state and NIC rings are installed.
   */
  private async resume(guest: GuestRunner, status: TargetStatus): Promise<Answer> {
    const { keeper, queue, disks } = this.ports;
    const { op, bootOp } = this.arrived;
    const deliveredAt = this.lastVmSync?.op === op ? this.lastVmSync.at : this.ports.now();
    // Estimate when the source paused. If the old guest was kept, the `vm-sync` log entry is delivered only
    // after the whole checkpoint has arrived, so use the earlier time.
    const since = Math.min(deliveredAt, this.progressAt);
    const passive = status.offer.stream?.passive ?? false;
    await disks?.markInSync(
      status.offer.repairs === true || (!status.based && (status.generation ?? 0) === 0),
      status.based && status.epoch === undefined,
    );
    if (passive) this.passive.joined(since);
    else await guest.resume(this.ports.now() - since + bounds.guestClockAheadMs);
    if (this.driver.isCurrent(status.id)) {
      queue.bases.set(status.peer, op);
      this.driver.repairs.synced(status.peer);
      keeper.send({ type: 'checkpoint-loaded', op, bootOp, passive });
    }
    return { type: 'loaded' };
  }

  /** Queues `work` for the guest. It is skipped if the session has ended by the time it would run. */
  private withGuest(
    session: SessionId,
    work: (guest: GuestRunner, status: TargetStatus) => Promise<Answer | null>,
  ): void {
    this.driver.withGuest(session, async (guest) =>
      this.driver.isCurrent(session) ? work(guest, this.driver.receiving!) : null,
    );
  }
}
