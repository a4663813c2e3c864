/**
 * The last sync: the final resync of the disks after the guest has shut down. A guest's writes during its
 * shutdown reach no client, so no checkpoint has to carry them. After a halt, the primary therefore sends
 * each backup in turn what its disks lack. It then lists the synced members in a log entry for the in-sync
 * set, and any of them can boot the VM (src/guest/bootable-set.ts).
 *
 * Each backup gets one session (src/transfer/last-sync.ts). All sessions share one time limit, because a
 * reboot waits for them.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { DiskGenerations } from '../../guest/generations.js';
import { countAfterHalt, encodeInSync } from '../../guest/in-sync.js';
import { backupsWanted } from '../../guest/member-changes.js';
import type { RankedMember } from '../../guest/rank.js';
import { impairmentOf, impairments } from '../../health/faults.js';
import { type DataPlane, entryKinds } from '../../ports/data-plane.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { LeadingFacts } from '../vm/boots.js';
import type { DiskRecord } from '../vm/disk-record.js';
import type { GuestKeeper } from '../vm/guest-keeper.js';
import type { Roster } from '../vm/roster.js';
import type { SessionDriver } from './driver.js';
import { branchIdOf } from './resync-source-steps.js';
import type { EngineOptions, EnginePorts } from '../types.js';

interface Run {
  readonly view: View;
  readonly haltOp: Op;
  readonly since: Milliseconds;
  /**
   * The members for which a session was requested (`tried`), and those whose disks are up to date (`synced`).
   */
  readonly tried: NodeId[];
  readonly synced: NodeId[];
  /** When the log entry that lists the synced members was proposed; null: not yet. */
  proposedAt: Milliseconds | null;
}

export interface LastSyncPorts extends Pick<EnginePorts, 'log'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  readonly disks: Pick<DiskRecord, 'servesIn'>;
  readonly keeper: Pick<GuestKeeper, 'state'>;
  readonly roster: Pick<Roster, 'bootable' | 'isReachable'>;
  readonly transfer: Pick<SessionDriver, 'active' | 'find' | 'ask' | 'abort' | 'answer'>;
  now(): Milliseconds;
  primary(): NodeId | null;
}

export class LastSync {
  private readonly options: EngineOptions;
  private readonly ports: LastSyncPorts;
  private readonly generations: DiskGenerations;
  private run: Run | null = null;

  constructor(options: EngineOptions, generations: DiskGenerations, ports: LastSyncPorts) {
    this.options = options;
    this.ports = ports;
    this.generations = generations;
  }

  /**
   * Whether the final disk resync after a shutdown is running. Meanwhile the VM must not boot, and its
   * replicas should not stop.
   */
  get running(): boolean {
    return this.run !== null;
  }

  /** Starts the final disk resync. Called when the log delivers this replica's entry that halts the VM. */
  halted(view: View, haltOp: Op): void {
    if (this.run !== null || !this.ports.disks.servesIn(view)) return;
    this.run = { view, haltOp, since: this.ports.now(), tried: [], synced: [], proposedAt: null };
  }

  /** `leading`: null unless this replica is the primary. `wanted`: the VM is to boot. */
  tick(leading: LeadingFacts | null, wanted: boolean): void {
    const { transfer, roster, keeper } = this.ports;
    this.pollTarget(
      (peer) => this.ports.primary() === peer && roster.isReachable(peer) && keeper.state.phase === 'absent',
    );
    const { run } = this;
    if (run === null) return;
    if (leading?.view !== run.view || keeper.state.phase !== 'absent') return this.finish();
    const { now } = leading;
    if (run.proposedAt !== null) {
      const committed = roster.bootable.current.op > run.haltOp;
      if (committed || now - run.proposedAt >= this.options.transfer.core.failingMs) this.finish();
      return;
    }
    const { bootMs, offMs } = this.options.lastSync;
    if (now - run.since >= (wanted ? bootMs : offMs)) return this.propose(run, now);
    const session = transfer.find('last-sync', 'source');
    if (session !== null)
      return transfer.answer(session.id, { type: 'poll', viable: roster.isReachable(session.peer) });
    // Wait for pending commands to the guest: its last writes are known only once QEMU has exited.
    if (transfer.active) return;
    const next = this.candidates(leading).find(({ node }) => !run.tried.includes(node));
    if (next === undefined || this.generations.lineage.length === 0) return this.propose(run, now);
    if (run.tried.length === 0) this.generations.advance(branchIdOf(this.options.transfer.key()));
    run.tried.push(next.node);
    transfer.ask(next.node, 'last-sync');
  }

  synced(peer: NodeId): void {
    this.run?.synced.push(peer);
  }

  /** Called when the log delivers a `vm-boot` entry. A post-shutdown resync to this replica must then end. */
  booted(): void {
    this.pollTarget(() => false);
  }

  private pollTarget(isViable: (source: NodeId) => boolean): void {
    const { transfer } = this.ports;
    const session = transfer.find('last-sync', 'target');
    if (session !== null) transfer.answer(session.id, { type: 'poll', viable: isViable(session.peer) });
  }

  /**
   * Returns the backups to sync. Those whose disks may already boot the VM come first: they lack the least.
   */
  private candidates({ survey, progress }: LeadingFacts): RankedMember[] {
    const isBootable = ({ node }: RankedMember): number =>
      Number(this.ports.roster.bootable.current.members.includes(node));
    return survey.others
      .filter(({ node, witness, report }) => {
        if (witness || report === null || progress.acked[node] === null) return false;
        const usable = report.disks === 'whole' || report.phase === 'applying';
        return usable && impairmentOf(report) < impairments.blocked;
      })
      .sort((a, b) => isBootable(b) - isBootable(a));
  }

  private propose(run: Run, now: Milliseconds): void {
    this.ports.transfer.abort('last-sync', 'source', 'it takes too long');
    const { members: earlier } = this.ports.roster.bootable.current;
    // Even if no backup was synced, the bootable members need a log entry to learn that the VM is off.
    if (run.synced.length === 0 && earlier.length === 0) return this.finish();
    const { self, members: voters } = this.options.core;
    // Bootable members that lack the last writes still have everything that clients saw acknowledged. They
    // stay in the set if too few members were synced.
    const others = run.synced.length >= Math.max(1, backupsWanted(voters.length)) ? [] : earlier;
    const members = [self, ...run.synced, ...others];
    run.proposedAt = now;
    this.ports.log('info', 'the last sync of the disks is done', { members: [self, ...run.synced] });
    this.ports.plane.propose(
      entryKinds.inSync,
      encodeInSync({ members, count: countAfterHalt, bootable: true }),
    );
  }

  private finish(): void {
    this.ports.transfer.abort('last-sync', 'source', 'leadership has moved, or a guest boots');
    this.run = null;
  }
}
