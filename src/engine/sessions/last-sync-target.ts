/** A backup's side of the last sync of the disks (last-sync.ts). What comes is staged, so an abort changes nothing. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { commonGeneration } from '../../guest/generations.js';
import type { DiskGenerations } from '../../guest/generations.js';
import { mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import type { TransferOpen, TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import { encodeLastSync } from '../../wire/last-sync-mail.js';
import type { LastSyncMail } from '../../wire/last-sync-mail.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { DiskRecord } from '../vm/disk-record.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { Roster } from '../vm/roster.js';
import type { EnginePorts, StateTransferOptions } from '../types.js';

export interface LastSyncPorts extends Pick<EnginePorts, 'plane' | 'log' | 'speaks'> {
  readonly guest: GuestRunner;
  readonly disks: DiskRecord;
  readonly keeper: GuestKeeper;
  readonly roster: Roster;
  now(): Milliseconds;
  stopped(): boolean;
  primary(): NodeId | null;
  /** Another session runs, or the hypervisor is still being told something. */
  isBusy(): boolean;
}

export function sizesOf({ disks }: GuestRunner): number[] {
  return disks.map(({ bytes }) => bytes / mebibyte);
}

/** What both sides open their session with. */
export function disksOnly(
  { files }: StateTransferOptions,
  { disks }: GuestRunner,
): Omit<TransferOpen, 'session' | 'peer' | 'key' | 'role'> {
  const { inbox, state, beside } = files;
  return {
    ram: '',
    ramBytes: 0,
    disks,
    inbox,
    state,
    beside,
    based: false,
    grant: new Uint8Array(),
    verify: false,
  };
}

interface Session {
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly generation: number;
  accept: LastSyncMail | null;
  /** All has arrived, and needs the source no more. */
  applying: boolean;
}

export class LastSyncTarget {
  private readonly options: StateTransferOptions;
  private readonly generations: DiskGenerations;
  private readonly ports: LastSyncPorts;
  private session: Session | null = null;
  /** A late offer of it is not taken up again. */
  private last: SessionId = 0;

  constructor(options: StateTransferOptions, generations: DiskGenerations, ports: LastSyncPorts) {
    this.options = options;
    this.generations = generations;
    this.ports = ports;
  }

  get active(): boolean {
    return this.session !== null;
  }

  tick(): void {
    const { session } = this;
    if (session === null || session.applying) return;
    const { keeper, roster } = this.ports;
    const led = this.ports.primary() === session.peer && roster.isHeard(session.peer);
    if (!led || keeper.state.phase !== 'absent') this.abort();
  }

  /** The source has given up, or the VM boots. */
  abort(): void {
    if (this.session?.applying === false) this.end(this.session, false);
  }

  onMail(from: NodeId, mail: LastSyncMail): void {
    const { session } = this;
    if (session === null) return mail.type === 'offer' ? this.onOffer(from, mail) : undefined;
    if (from !== session.peer) return;
    if (mail.session !== session.id ? mail.type === 'offer' : mail.type === 'end') return this.abort();
    if (mail.session === session.id && session.accept !== null) this.send(from, session.accept);
  }

  onPlaneEvent(event: TransferPlaneEvent): void {
    const { session } = this;
    if (session?.id !== event.session) return;
    const { disks, log } = this.ports;
    switch (event.type) {
      case 'transfer-opened':
        session.accept = {
          type: 'accept',
          session: session.id,
          generation: session.generation,
          inbox: event.inbox,
        };
        return this.send(session.peer, session.accept);
      case 'transfer-arrived':
        return void this.apply(session, event.atomic);
      case 'transfer-applied':
        return void this.adopt(session);
      case 'transfer-failed':
        log('warn', `SYNC_ABANDONED: the last sync of the disks: ${event.why}`);
        disks.endApply(false);
        return this.end(session, false);
      default:
        return;
    }
  }

  private onOffer(
    from: NodeId,
    { session: id, sizes, lineage, key, inbox }: Extract<LastSyncMail, { type: 'offer' }>,
  ): void {
    const { keeper, disks, guest, plane } = this.ports;
    const { phase } = keeper.state;
    if (from !== this.ports.primary() || id === this.last) return;
    // The halt has yet to come through the log here. The offer is repeated.
    if (this.ports.isBusy() || (phase !== 'absent' && phase !== 'quarantined')) return;
    const generation = commonGeneration(this.generations.lineage, lineage);
    const fits = phase === 'absent' && disks.content === 'whole' && sizes.join() === sizesOf(guest).join();
    // Comparing whole disks would take too long.
    if (!fits || generation === 0) return this.send(from, { type: 'end', session: id, ok: false });
    this.last = id;
    this.session = { id, peer: from, generation, accept: null, applying: false };
    plane.transferOpen({
      ...disksOnly(this.options, guest),
      ...{ session: id, peer: from, key, role: 'target', grant: inbox },
      diskChanges: this.generations.changedSince(generation),
      journal: `${guest.disks[0]!.beside}.journal`,
    });
  }

  private async apply(session: Session, atomic: boolean): Promise<void> {
    session.applying = true;
    const recorded = await this.ports.disks.beginApply(atomic);
    if (!this.isCurrent(session)) return;
    if (!recorded) return this.end(session, false);
    this.generations.forget();
    this.ports.plane.transferApply(session.id);
  }

  private isCurrent(session: Session): boolean {
    return this.session === session && !this.ports.stopped();
  }

  private async adopt(session: Session): Promise<void> {
    const { disks, log } = this.ports;
    const { state, firmware } = this.options.files;
    let complete = true;
    try {
      this.generations.adopt(disks.files.detach(state));
      if (firmware !== undefined) await disks.files.installFirmware(state, firmware);
    } catch (error) {
      log('warn', `SYNC_ABANDONED: the last sync has brought only the disks: ${messageOf(error)}`);
      complete = false;
    }
    if (!this.isCurrent(session)) return;
    const recorded = await disks.level();
    if (this.isCurrent(session)) this.end(session, complete && recorded);
  }

  private end({ id, peer }: Session, ok: boolean): void {
    this.session = null;
    this.ports.plane.transferClose(id);
    this.ports.plane.transferForget(null);
    this.send(peer, { type: 'end', session: id, ok });
  }

  private send(to: NodeId, mail: LastSyncMail): void {
    this.ports.plane.sendMail(to, encodeLastSync(mail));
  }
}
