/** Carries out the steps of the final disk resync after a shutdown (src/transfer/last-sync.ts). */
import type { NodeId } from '../../consensus/types.js';
import { commonGeneration, type DiskGenerations } from '../../guest/generations.js';
import { mebibyte } from '../../lib/disks.js';
import { assert } from '../../lib/assert.js';
import { messageOf } from '../../lib/errors.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { Answer, EffectOf, LastSyncStep, OpenStep } from '../../transfer/types.js';
import type { MessageOf } from '../../wire/session-mail.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { SessionContext, SessionPorts } from './session-context.js';

const notStored: Answer = { type: 'failed', why: 'the last sync cannot be stored' };

export class LastSyncSteps {
  private readonly driver: SessionContext;
  private readonly ports: SessionPorts;
  private readonly disks: NonNullable<SessionPorts['disks']>;
  private readonly generations: DiskGenerations;
  /** The last session of which this replica was the target, and whether its data is applied atomically. */
  private received = { session: 0, atomic: false };

  constructor(
    driver: SessionContext,
    ports: SessionPorts,
    disks: NonNullable<SessionPorts['disks']>,
    generations: DiskGenerations,
  ) {
    this.driver = driver;
    this.ports = ports;
    this.disks = disks;
    this.generations = generations;
  }

  /**
   * Returns the newest disk generation that this target shares with the source; 0: refuse the source's offer;
   * null: ignore the offer until it is repeated.
   */
  baseFor(source: NodeId, { sizes, lineage }: MessageOf<'last-sync'>): number | null {
    const { keeper, guest } = this.ports;
    const { phase } = keeper.state;
    // The local log may not have delivered the entry that halts the VM yet, so let the source repeat its
    // offer.
    if (source !== this.ports.primary() || (phase !== 'absent' && phase !== 'quarantined')) return null;
    const fits =
      phase === 'absent' && this.disks.content === 'whole' && sizes.join() === sizesOf(guest).join();
    return fits ? commonGeneration(this.generations.lineage, lineage) : 0;
  }

  observe(event: TransferPlaneEvent): void {
    if (event.session !== this.received.session || !this.driver.isCurrent(event.session)) return;
    if (event.type === 'transfer-arrived') this.received = event;
    if (event.type !== 'transfer-failed') return;
    this.ports.log('warn', `SYNC_ABANDONED: the last sync of the disks: ${event.why}`);
    this.disks.endApply(false);
  }

  carryOut(effect: EffectOf<LastSyncStep>): void {
    const { session, peer } = effect;
    switch (effect.type) {
      case 'open':
        return this.open(effect, effect.generation);
      case 'send-history':
        return this.sendHistory(session, effect.generation);
      case 'apply':
        return void this.apply(session);
      case 'load':
        return void this.load(session);
      case 'forget':
        return this.ports.plane.transferForget(null);
      case 'ended':
        if (effect.why === null) return this.ports.disksSynced(peer);
        return this.ports.log('warn', `SYNC_ABANDONED: the last sync of the disks: ${effect.why}`, { peer });
    }
  }

  private open(effect: EffectOf<OpenStep>, generation = 0): void {
    const { keeper, queue } = this.ports;
    assert(keeper.state.phase === 'absent' && !queue.busy, 'a last sync starts only after QEMU has stopped');
    const disksOnly = { ram: '', ramBytes: 0, pageRuns: false, beside: this.driver.options.files.beside };
    if (effect.role === 'source') return this.driver.open(effect, disksOnly);
    this.received = { session: effect.session, atomic: false };
    const journal = `${this.ports.guest!.disks[0]!.beside}.journal`;
    this.driver.open(effect, {
      ...disksOnly,
      diskChanges: this.generations.changedSince(generation),
      journal,
    });
  }

  private sendHistory(session: SessionId, generation: number): void {
    const { state, firmware } = this.driver.options.files;
    try {
      this.disks.files.create(state, this.generations.export(generation), firmware);
    } catch (error) {
      return this.driver.answer(session, { type: 'failed', why: messageOf(error) });
    }
    this.ports.plane.transferSend(session, state);
  }

  private async apply(session: SessionId): Promise<void> {
    const recorded = await this.disks.beginApply(this.received.atomic);
    if (!this.driver.isCurrent(session)) return;
    if (!recorded) return this.driver.answer(session, notStored);
    this.generations.forget();
    this.ports.plane.transferApply(session);
  }

  private async load(session: SessionId): Promise<void> {
    const { disks, driver } = this;
    const { state, firmware } = driver.options.files;
    let complete = true;
    try {
      this.generations.adopt(disks.files.detach(state));
      if (firmware !== undefined) await disks.files.installFirmware(state, firmware);
    } catch (error) {
      this.ports.log(
        'warn',
        `SYNC_ABANDONED: the last sync cannot load the disk history or UEFI variables: ${messageOf(error)}`,
      );
      complete = false;
    }
    if (!driver.isCurrent(session)) return;
    const recorded = await disks.markInSync();
    driver.answer(session, complete && recorded ? { type: 'loaded' } : notStored);
  }
}

/** Returns the sizes of the guest's disks, in MiB. */
export function sizesOf(guest: GuestRunner | null): number[] {
  return guest?.disks.map(({ bytes }) => bytes / mebibyte) ?? [];
}
