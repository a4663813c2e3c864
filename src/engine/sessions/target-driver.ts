/** Carries out what the target of a state transfer decides (src/transfer/target.ts). */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { commonGeneration } from '../../guest/generations.js';
import { bounds } from '../../lib/bounds.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import { TransferTarget } from '../../transfer/target.js';
import type { TargetSetting, TargetStatus } from '../../transfer/target.js';
import type { TargetEffect, TargetEvent } from '../../transfer/types.js';
import { largeGuestProtocol, verdictProtocol } from '../../wire/engine-mail.js';
import { viewOfSession } from '../../wire/transfer-messages.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { Op } from '../../wire/viewstamp.js';
import { machineOf } from '../vm/guest-queue.js';
import { withGuest } from './session-context.js';
import type { SessionContext } from './session-context.js';
import type { Answer, StateTransferOptions } from '../types.js';

const unrecorded = 'DISK_FAILED the resync cannot be recorded';

/** The only errors that are known not to come from an image's writeback. */
const refusedForRoom = /^DISK_FAILED (?!force ).*: (No space left on device|Disk quota exceeded)$/;

export class TargetDriver {
  readonly core: TransferTarget;
  private readonly options: StateTransferOptions;
  private readonly ports: SessionContext;
  /** The guest had run before the session: its rings hold frames of another life. */
  private kept = false;
  /** As `imagesHaveRoom`, before the session staged anything. */
  private hadRoom = false;
  /** The memory of the guest under which an image's writeback may have failed. */
  private unflushable: string | null = null;
  private stalledUntil: Milliseconds = -Infinity;
  /** The checkpoint that arrived last. */
  private arrived = { op: 0, bootOp: 0, atomic: false };
  /** The last round, of guests that both stand still, comes right behind its vm-sync. */
  private progressAt: Milliseconds = Infinity;
  /** The newest vm-sync, and when it came: about then its source has paused. */
  private lastSync: { readonly op: Op; readonly at: Milliseconds } | null = null;

  /** `busy`: offers have to wait. */
  constructor(options: StateTransferOptions, ports: SessionContext, busy: () => boolean) {
    this.options = options;
    this.ports = ports;
    this.core = new TransferTarget(options.core, {
      machine: () => (ports.guest === null ? null : machineOf(options.machine, ports.guest)),
      ramBytes: () => ports.guest?.ramBytes ?? 0,
      guest: (source) => (busy() || this.stalled ? 'busy' : this.guestFor(source)),
      reserving: (source) => ports.guest?.reserving === true && ports.speaks(source) >= largeGuestProtocol,
    });
  }

  /** A resync has just failed to write, or `cannotFlush`. The next offer waits meanwhile. */
  get stalled(): boolean {
    return this.ports.now() < this.stalledUntil || this.cannotFlush;
  }

  /** Linux reports a writeback error to every descriptor that was open, and QEMU then fails all later flushes. Only a new QEMU helps. */
  get cannotFlush(): boolean {
    return this.unflushable !== null && this.unflushable === this.ports.guest?.ramPath;
  }

  step(event: TargetEvent): void {
    if (this.ports.stopped()) return;
    const out: TargetEffect[] = [];
    this.core.step(event, out);
    for (const effect of out) this.carryOut(effect);
  }

  abort(why: string): void {
    const session = this.core.status?.session;
    if (session !== undefined) this.step({ type: 'failed', now: this.ports.now(), session, why });
  }

  /** The data plane retries a write to the disks. The condition ends when the checkpoint is loaded. */
  onWriteRetried(why: string): void {
    if (!refusedForRoom.test(why)) this.unflushable = this.ports.guest?.ramPath ?? null;
    if (this.core.status?.phase === 'applying') this.ports.keeper.set('disk-stalled', true);
  }

  syncHeard(op: Op): void {
    this.lastSync = { op, at: this.ports.now() };
  }

  /** A vm-boot has come through the log. Returns whether the session brings a newer state than that. */
  bootHeard(op: Op): boolean {
    const { status } = this.core;
    if (status === null) return false;
    const older = (status.phase === 'applying' || status.phase === 'loading') && this.arrived.op < op;
    if (older) this.abort('the VM has booted again');
    else this.step({ type: 'outrun', now: this.ports.now(), session: status.session });
    return !older;
  }

  onPlaneEvent(event: TransferPlaneEvent): void {
    const { keeper, disks } = this.ports;
    const now = this.ports.now();
    const { session } = event;
    if (this.core.status?.session !== session) {
      const reason = 'GUEST_BEHIND the guest has missed too much input to continue';
      if (event.type === 'transfer-outrun' && keeper.runs) keeper.send({ type: 'crashed', reason });
      return;
    }
    switch (event.type) {
      case 'transfer-opened':
        return this.step({ ...event, type: 'opened', now });
      case 'transfer-progress':
        this.progressAt = now;
        return this.step({ type: 'progress', now, session });
      case 'transfer-outrun':
        return this.step({ type: 'outrun', now, session });
      case 'transfer-arrived':
        this.arrived = event;
        return this.step({ type: 'arrived', now, session, op: event.op });
      case 'transfer-applied':
        disks?.endApply(true);
        return this.step({ type: 'applied', now, session });
      case 'transfer-installed':
        return this.guestDo(session, (guest, status) => this.resume(guest, status));
      case 'transfer-failed':
        if (event.code === 'DISK_FAILED') this.onDiskFailure(now);
        return this.step({ ...event, type: 'failed', now });
      default:
        return;
    }
  }

  private onDiskFailure(now: Milliseconds): void {
    this.stalledUntil = now + bounds.diskRetryMs;
    this.ports.keeper.send({ type: 'condition', condition: 'disk-stalled', until: this.stalledUntil });
    // There may be room for the disks, but not to stage them. Without a guest here, the next session writes them in place.
    // On a full volume that would fail too, and only cost consistent disks.
    if (!this.kept && this.hadRoom) this.ports.disks?.spoil();
  }

  private guestFor(source: NodeId): ReturnType<TargetSetting['guest']> {
    const { keeper } = this.ports;
    switch (keeper.state.phase) {
      case 'quarantined':
        return 'frozen';
      case 'running':
        // A newer primary knows of the reservation, and offers only what cannot wait.
        return keeper.has('reserved') && this.ports.speaks(source) < verdictProtocol ? 'busy' : 'live';
      case 'absent':
        return 'none';
      default:
        return 'busy';
    }
  }

  private carryOut(effect: TargetEffect): void {
    const { plane, keeper, queue, disks } = this.ports;
    switch (effect.type) {
      case 'send':
        return this.ports.send(effect.to, effect.message);
      case 'prepare':
        return this.prepare(effect);
      case 'open':
        return this.open(effect);
      case 'overwrite':
        return keeper.send({ type: 'overwritten' });
      case 'apply':
        keeper.send({ type: 'checkpoint-arrived' });
        this.ports.loads(viewOfSession(effect.session));
        return void this.apply(effect.session);
      case 'load':
        return this.guestDo(effect.session, (guest, status) => this.load(guest, status));
      case 'close':
        return plane.transferClose(effect.session);
      case 'restore':
        if (keeper.runs && !keeper.has('passive')) queue.enqueue((guest) => queue.resume(guest));
        return;
      case 'discard':
        disks?.endApply(false);
        return keeper.send({ type: 'dropped' });
      case 'trace':
        return this.ports.log('info', effect.text);
    }
  }

  /** The guest that runs is paused, or an empty one is made. */
  private prepare({
    session,
    peer,
    keep,
    continues,
    baseOp,
  }: Extract<TargetEffect, { type: 'prepare' }>): void {
    const { keeper, plane, queue, disks } = this.ports;
    this.kept = keep;
    this.hadRoom = this.ports.imagesHaveRoom(peer);
    this.progressAt = Infinity;
    if (keep) plane.transferRest(session);
    else if (!continues) keeper.send({ type: 'overwritten' });
    this.guestDo(session, async (guest, { lineage, stream }) => {
      if (keep) await Promise.all([guest.pause(), queue.tracking ? queue.collect(guest, session) : null]);
      else if (!continues || !this.options.core.closesAtOnce)
        await queue.prepare(guest, keeper.callbacks(0), continues);
      await queue.stream.quiesce();
      const epoch = keep ? commonGeneration(plane.progress().stream.lineage, stream?.epochs ?? []) : 0;
      if (epoch > 0) queue.rebase(peer, epoch);
      if (!keep && (await disks?.beginFill()) === false) return { type: 'failed', why: unrecorded };
      if (disks?.note.content !== 'whole') queue.generations?.forget();
      return {
        type: 'prepared',
        based: epoch > 0 || (baseOp !== 0 && queue.bases.get(peer) === baseOp),
        ...(epoch > 0 && { epoch }),
        ...(lineage && { generation: commonGeneration(queue.generations?.lineage ?? [], lineage) }),
      };
    });
  }

  private open({ session, peer, key, based, grant }: Extract<TargetEffect, { type: 'open' }>): void {
    const { guest, plane, queue, disks } = this.ports;
    const { inbox, state, beside } = this.options.files;
    const { precious, generation = 0 } = this.core.status!;
    const places = guest?.disks ?? [];
    plane.transferOpen({
      session,
      peer,
      key,
      based,
      grant,
      role: 'target',
      ram: guest?.ramPath ?? '',
      ramBytes: guest?.ramBytes ?? 0,
      disks: this.kept || disks === null ? places : disks.toFill(places),
      diskChanges: !based && generation > 0 ? queue.generations?.changedSince(generation) : undefined,
      inbox,
      state,
      beside: this.kept ? beside : '',
      mustStage: precious,
      pageRuns: this.ports.speaks(peer) >= largeGuestProtocol,
      journal: places[0] && `${places[0].beside}.journal`,
      verify: false,
    });
  }

  private async apply(session: SessionId): Promise<void> {
    const { plane, queue, disks } = this.ports;
    const recorded = disks === null || (await disks.beginApply(this.arrived.atomic));
    if (!this.isCurrent(session)) return;
    if (!recorded) return this.abort(unrecorded);
    // Until the checkpoint is loaded, the disks are of no generation that is known here.
    queue.generations?.forget();
    plane.transferApply(session);
  }

  private async load(guest: GuestRunner, { session, lineage, stream }: TargetStatus): Promise<null> {
    const { plane, queue, disks } = this.ports;
    const { state } = this.options.files;
    const history = lineage === undefined ? undefined : disks?.files.detach(state);
    if (this.kept) plane.transferRings(session);
    // All at once: a guest carries out what it is told in this order.
    await Promise.all([
      this.kept ? guest.restartRings() : null,
      // From here on changes count against the common point. That includes the pages that KVM writes during the load.
      queue.collect(guest, 0),
      guest.loadState(state),
    ]);
    queue.bases.clear();
    if (history === undefined) queue.generations?.forget();
    else queue.generations?.adopt(history);
    // A passive guest has loaded this one state too, so it is known to be able to.
    const passive = stream?.passive ?? false;
    if (passive) queue.stream.begins();
    plane.transferInstall(session, passive);
    return null;
  }

  /** Flows and rings are those of the source. */
  private async resume(guest: GuestRunner, status: TargetStatus): Promise<Answer<TargetEvent>> {
    const { keeper, queue, disks } = this.ports;
    const { op, bootOp } = this.arrived;
    const heardAt = this.lastSync?.op === op ? this.lastSync.at : this.ports.now();
    // A guest that was kept has come to the vm-sync only when all was there.
    const since = Math.min(heardAt, this.progressAt);
    const passive = status.stream?.passive ?? false;
    await disks?.level(status.repairs || (!status.based && (status.generation ?? 0) === 0));
    if (passive) this.ports.passive.joined(since);
    else await guest.resume(this.ports.now() - since + bounds.guestClockAheadMs);
    if (this.isCurrent(status.session)) {
      queue.bases.set(status.peer, op);
      keeper.send({ type: 'checkpoint-loaded', op, bootOp, passive });
    }
    return { type: 'loaded' };
  }

  private isCurrent(session: SessionId): boolean {
    return !this.ports.stopped() && this.core.status?.session === session;
  }

  /** Work whose session has ended before its turn is left out. */
  private guestDo(
    session: SessionId,
    work: (guest: GuestRunner, status: TargetStatus) => Promise<Answer<TargetEvent> | null>,
  ): void {
    withGuest(
      this.ports.queue,
      async (guest) => (this.isCurrent(session) ? work(guest, this.core.status!) : null),
      (answer) => this.step({ ...answer, now: this.ports.now(), session }),
    );
  }
}
