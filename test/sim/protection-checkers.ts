/**
 * Outside checkers for a VM with a disk. They look at gates, disk images, the committed log and what clients were told.
 *
 * Lossless failover: if the primary reports that it tolerates n failures, any n hosts may die, and no write or connection is lost.
 * No rollback: the VM never goes back to an older state without an operator's word.
 */
import { hasStream } from '../../src/api/config/backups.js';
import { assert } from '../../src/lib/assert.js';
import { sessionsOf } from './engine.js';
import { installedPages, pageBytes, pagesAMiB } from './host-storage.js';
import type { Ledger } from './ledger.js';
import type { OutputRule } from './output-rule.js';
import type { SimNode, World } from './world.js';

export class ProtectionCheckers {
  /** The member whose guest clients hear. */
  server: SimNode | null = null;
  /** Boots after which the VM served. */
  boots = 0;
  private readonly world: World;
  private readonly ledger: Ledger;
  private readonly log: OutputRule;
  private bootOp = 0;
  private boot: 'forbidden' | 'allowed' | 'required' = 'allowed';
  private planned: { readonly what: string; readonly timesAlone: number } | null = null;
  private incremental: string | null = null;

  constructor(world: World, ledger: Ledger, log: OutputRule) {
    this.world = world;
    this.ledger = ledger;
    this.log = log;
    world.onPlaneEvent = (node, event) => {
      if (event.type === 'transfer-round') this.checkRound(node, event.session, event.figures.pages);
    };
  }

  check(): void {
    const server = this.world.nodes.find(({ seen, bootOp }) => seen.gateOpen && bootOp !== 0) ?? null;
    if (server !== null && (server !== this.server || server.bootOp !== this.bootOp))
      this.beginsToServe(server);
    this.server = server;
    if (this.planned !== null && this.log.timesAlone > this.planned.timesAlone)
      assert(false, `only a failure costs protection: ${this.planned.what} left the primary alone in sync`);
  }

  /** More has failed than is tolerated. Connections may be lost, records may not. */
  allowBoot(): void {
    this.boot = 'allowed';
  }

  /** The serving guest has reset or powered off, so no guest of this boot may take over. */
  requireBoot(): void {
    this.boot = 'required';
  }

  forbidBoot(): void {
    this.boot = 'forbidden';
  }

  /** Nothing fails from now on: only `what` goes on. null: something may fail again. */
  expectProtection(what: string | null): void {
    this.log.read();
    this.planned = what === null ? null : { what, timesAlone: this.log.timesAlone };
  }

  /** Resyncs after `what` must leave the installed data unread. null: they may read it again. */
  expectIncremental(what: string | null): void {
    this.incremental = what;
  }

  /** An operator has chosen this member's disk. What it lacks is given up, and nothing else. */
  operatorChose(node: SimNode): void {
    for (const slot of this.ledger.missingFrom(this.imageOf(node))) this.ledger.acknowledged.delete(slot);
    this.ledger.reconnect();
  }

  checkRecords(node: SimNode): void {
    const { length } = this.ledger.missingFrom(this.imageOf(node));
    assert(
      length === 0,
      `no rollback: ${node.id} serves without ${length} of ${this.ledger.acknowledged.size} acknowledged records`,
    );
  }

  /** `flushed`: the records that were acknowledged before the backup began. */
  checkBackup(node: SimNode, flushed: ReadonlyMap<number, number>): void {
    const { length } = this.ledger.missingFrom(this.imageOf(node), flushed);
    assert(length === 0, `a backup holds all that was flushed: that of ${node.id} lacks ${length} records`);
  }

  imageOf({ storage }: SimNode): Buffer {
    assert(storage !== null, 'the VM has a disk');
    return this.world.sim.readImage(storage.imagePath);
  }

  private beginsToServe(node: SimNode): void {
    this.checkRecords(node);
    if (node.bootOp === this.bootOp) {
      assert(this.boot !== 'required', `a reset is a reboot: ${node.id} serves a guest from before it`);
      return;
    }
    assert(node.bootOp > this.bootOp, `no rollback: ${node.id} serves a guest of an earlier boot`);
    assert(
      this.boot !== 'forbidden',
      `lossless failover: the VM was booted on ${node.id}, and lost its connections`,
    );
    if (this.boot === 'required') this.boot = 'forbidden';
    this.bootOp = node.bootOp;
    this.boots++;
    this.ledger.reconnect();
  }

  /** A MiB that has changed counts with its holes, and a sweep over all that is allocated without them. */
  private checkRound(source: SimNode, session: number, pages: number): void {
    // Changes since an epoch count in quarters of a MiB, which can add up to the size of a sweep.
    const sinceEpoch =
      hasStream(this.world.config) &&
      this.world.nodes
        .map((node) => sessionsOf(node)?.receiving)
        .some((one) => one?.id === session && one.based);
    const swept = !sinceEpoch && pages % pagesAMiB >= installedPages;
    const whole = swept || pages >= source.storage!.bytes / pageBytes;
    assert(
      this.incremental === null || !whole,
      `a resync costs what changed: ${source.id} compares the whole disk after ${this.incremental}`,
    );
  }
}
