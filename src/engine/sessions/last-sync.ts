/**
 * The last sync of the disks. What a guest writes while it shuts down reaches no client, so no checkpoint has to carry it.
 * After a halt the primary therefore sends each backup what its disks lack, one after the other, and then names those
 * that have it in an in-sync entry: any of them can boot the VM (src/guest/heirs.ts).
 *
 * No guest runs, so a session is one round over the disks. It has a time limit, since a reboot waits for it.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { DiskGenerations } from '../../guest/generations.js';
import { countAfterHalt, encodeInSync } from '../../guest/in-sync.js';
import { backupsWanted } from '../../guest/member-changes.js';
import type { RankedMember } from '../../guest/rank.js';
import { impairmentOf, impairments } from '../../health/faults.js';
import { messageOf } from '../../lib/errors.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import { readinessProtocol } from '../../wire/engine-mail.js';
import { decodeLastSync, encodeLastSync } from '../../wire/last-sync-mail.js';
import type { LastSyncMail } from '../../wire/last-sync-mail.js';
import { sessionId, sessionsPerView } from '../../wire/transfer-messages.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { LeadingFacts } from '../vm/boots.js';
import { disksOnly, LastSyncTarget, sizesOf } from './last-sync-target.js';
import type { LastSyncPorts } from './last-sync-target.js';
import { branchIdOf } from './source-driver.js';
import type { EngineOptions } from '../types.js';

interface Run {
  readonly view: View;
  readonly haltOp: Op;
  readonly since: Milliseconds;
  /** Members that had their turn, and those of them that have the disks. */
  readonly tried: NodeId[];
  readonly synced: NodeId[];
  /** When the entry was proposed; null: not yet. */
  proposedAt: Milliseconds | null;
}

interface Session {
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly key: Uint8Array;
  movedAt: Milliseconds;
  /** Repeated until it is accepted. */
  offer: { readonly mail: LastSyncMail; sendAt: Milliseconds } | null;
  generation: number;
}

export class LastSync {
  readonly target: LastSyncTarget;
  private readonly options: EngineOptions;
  private readonly ports: LastSyncPorts;
  private readonly generations: DiskGenerations;
  private run: Run | null = null;
  private session: Session | null = null;
  private sessions = { view: 0, count: 0 };

  constructor(options: EngineOptions, generations: DiskGenerations, ports: LastSyncPorts) {
    this.options = options;
    this.ports = ports;
    this.generations = generations;
    this.target = new LastSyncTarget(options.transfer, generations, ports);
  }

  /** The VM must not boot yet, and its replicas should not stop. */
  get running(): boolean {
    return this.run !== null;
  }

  /** The halt entry that this replica proposed has come through the log. */
  halted(view: View, haltOp: Op): void {
    if (this.run !== null || !this.ports.disks.servesIn(view)) return;
    this.run = { view, haltOp, since: this.ports.now(), tried: [], synced: [], proposedAt: null };
  }

  /** `leading`: null unless this replica is the primary. `wanted`: the VM is to boot. */
  tick(leading: LeadingFacts | null, wanted: boolean): void {
    this.target.tick();
    const { run } = this;
    if (run === null) return;
    if (leading?.view !== run.view || this.ports.keeper.state.phase !== 'absent') return this.finish();
    const { now } = leading;
    if (run.proposedAt !== null) {
      const committed = this.ports.roster.heirs.current.op > run.haltOp;
      if (committed || now - run.proposedAt >= this.options.transfer.core.failingMs) this.finish();
      return;
    }
    const { bootMs, offMs } = this.options.lastSync;
    if (now - run.since >= (wanted ? bootMs : offMs)) return this.propose(run, now);
    if (this.session !== null) return this.watch(this.session, leading);
    // The guest's last writes are known when its hypervisor has ended.
    if (this.ports.isBusy()) return;
    const next = this.candidates(leading).find(({ node }) => !run.tried.includes(node));
    if (next === undefined || this.generations.lineage.length === 0) return this.propose(run, now);
    this.open(run, next.node, now);
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const mail = decodeLastSync(bytes);
    if (mail === null) return this.ports.log('warn', 'malformed mail', { from });
    const { session } = this;
    if (session?.id !== mail.session || session.peer !== from) return this.target.onMail(from, mail);
    if (mail.type === 'end') return this.close(mail.ok ? null : 'the target aborted it');
    if (mail.type !== 'accept' || session.offer === null) return;
    const { plane } = this.ports;
    session.offer = null;
    session.generation = mail.generation;
    plane.transferAttach(session.id, mail.inbox, new Uint8Array());
    plane.transferLimitDisks(session.id, this.generations.changedSince(mail.generation));
    plane.transferRound(session.id, 1, 'resident', true);
  }

  onPlaneEvent(event: TransferPlaneEvent): void {
    const { session } = this;
    if (session?.id !== event.session) return this.target.onPlaneEvent(event);
    session.movedAt = this.ports.now();
    if (event.type === 'transfer-failed') this.close(event.why);
    if (event.type === 'transfer-round') this.sendHistory(session);
    if (event.type !== 'transfer-opened') return;
    const { id, key } = session;
    const disks = { sizes: sizesOf(this.ports.guest), lineage: this.generations.lineage };
    session.offer = { mail: { type: 'offer', session: id, ...disks, key, inbox: event.inbox }, sendAt: 0 };
  }

  /** The heirs first: they lack the least. */
  private candidates({ survey, progress }: LeadingFacts): RankedMember[] {
    const isHeir = ({ node }: RankedMember): number =>
      Number(this.ports.roster.heirs.current.members.includes(node));
    return survey.others
      .filter(({ node, witness, report }) => {
        if (witness || report === null || progress.acked[node] === null) return false;
        const usable = report.disks === 'whole' || report.phase === 'applying';
        return (
          usable && this.ports.speaks(node) >= readinessProtocol && impairmentOf(report) < impairments.blocked
        );
      })
      .sort((a, b) => isHeir(b) - isHeir(a));
  }

  private open(run: Run, peer: NodeId, now: Milliseconds): void {
    const { transfer } = this.options;
    if (run.tried.length === 0) this.generations.advance(branchIdOf(transfer.key()));
    run.tried.push(peer);
    // From the top of the view's numbers, which no other session reaches.
    this.sessions = { view: run.view, count: this.sessions.view === run.view ? this.sessions.count + 1 : 1 };
    const id = sessionId(run.view, sessionsPerView - this.sessions.count);
    this.session = { id, peer, key: transfer.key(), movedAt: now, offer: null, generation: 0 };
    const { key } = this.session;
    this.ports.plane.transferOpen({
      ...disksOnly(transfer, this.ports.guest),
      session: id,
      peer,
      key,
      role: 'source',
    });
  }

  private watch(session: Session, { now }: LeadingFacts): void {
    const { failingMs, offerRetryMs } = this.options.transfer.core;
    if (!this.ports.roster.isHeard(session.peer)) return this.close('the target is unreachable');
    if (now - session.movedAt >= failingMs) return this.close('it makes no progress');
    if (session.offer === null || now < session.offer.sendAt) return;
    session.offer.sendAt = now + offerRetryMs;
    this.ports.plane.sendMail(session.peer, encodeLastSync(session.offer.mail));
  }

  private sendHistory({ id, generation }: Session): void {
    const { state, firmware } = this.options.transfer.files;
    try {
      this.ports.disks.files.create(state, this.generations.export(generation), firmware);
    } catch (error) {
      return this.close(messageOf(error));
    }
    this.ports.plane.transferSend(id, state, false);
  }

  /** `why`: it was aborted; null: the target has the disks. */
  private close(why: string | null): void {
    const { session } = this;
    if (session === null) return;
    const { plane, log } = this.ports;
    const { id, peer } = session;
    this.session = null;
    plane.transferClose(id);
    plane.transferForget(null);
    if (why === null) return void this.run?.synced.push(peer);
    plane.sendMail(peer, encodeLastSync({ type: 'end', session: id, ok: false }));
    log('warn', `SYNC_ABANDONED: the last sync of the disks: ${why}`, { peer });
  }

  private propose(run: Run, now: Milliseconds): void {
    this.close('it takes too long');
    const { members: heirs } = this.ports.roster.heirs.current;
    // Even if nobody was synced, the entry tells the heirs that the VM is off.
    if (run.synced.length === 0 && heirs.length === 0) return this.finish();
    const { self, members: voters } = this.options.core;
    // Heirs that lack the last writes still have all that was acknowledged. They stay if there are too few without them.
    const others = run.synced.length >= Math.max(1, backupsWanted(voters.length)) ? [] : heirs;
    const members = [self, ...run.synced, ...others];
    run.proposedAt = now;
    this.ports.log('info', 'the last sync of the disks is done', { members: [self, ...run.synced] });
    this.ports.plane.propose(
      entryKinds.inSync,
      encodeInSync({ members, count: countAfterHalt, bootable: true }),
    );
  }

  private finish(): void {
    this.close('leadership has moved, or a guest boots');
    this.run = null;
  }
}
