/**
 * Carries out a primary's decision about where the VM continues (src/guest/succession.ts). Proposes cold
 * boots, admits input, and applies an operator's decision to discard state.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { bootModes, BootBackOff, decideBoot } from '../../guest/boot-policy.js';
import { keepsBootableAt } from '../../guest/bootable-set.js';
import { decideDisruption, type PowerReason, type RecordDisruption } from '../../guest/disruptions.js';
import { countOnOperatorChoice, encodeInSync } from '../../guest/in-sync.js';
import type { Succession } from '../../guest/succession.js';
import { type DataPlane, entryKinds, type PlaneProgress } from '../../ports/data-plane.js';
import type { View } from '../../wire/viewstamp.js';
import type { DiskRecord } from './disk-record.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { MediaOrders } from './media-orders.js';
import { inSyncOf, type Roster, type Survey } from './roster.js';
import type { ShapeChange } from './shape-change.js';
import type { BootWait, EngineOptions, EnginePorts } from '../types.js';

/** In the second byte of a `vm-boot` log entry: an operator has discarded guests that may still exist. */
const byOperator = 1;
/** A wait for absent members that is shorter than this is not logged. */
const briefMs = 1000;

export interface BootsPorts extends Pick<EnginePorts, 'log' | 'announce'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'history' | 'runs' | 'send'>;
  readonly roster: Pick<Roster, 'holders' | 'survey' | 'showsGuest' | 'guestOverdueAt'>;
  /** null: the VM has no disks. */
  readonly disks: Pick<DiskRecord, 'choose'> | null;
  readonly shape: Pick<ShapeChange, 'precedesBoot'>;
  readonly media: Pick<MediaOrders, 'precedesBoot'>;
  readonly recordDisruption: RecordDisruption;
}

/** Facts about the view that this replica leads. */
export interface LeadingFacts {
  readonly now: Milliseconds;
  readonly view: View;
  readonly since: Milliseconds;
  /**
   * The log has delivered the view's first entry, and therefore all entries that were committed before it.
   */
  readonly committed: boolean;
  readonly progress: PlaneProgress;
  readonly survey: Survey;
}

const operatorReason = 'an operator has discarded the newest state';

export class Boots {
  readonly rests: BootBackOff;
  /** This primary has booted the VM, and other members are still in their boot or initial sync. */
  starting = false;
  private readonly options: EngineOptions;
  private readonly ports: BootsPorts;
  private waiting: (BootWait & { readonly logged: boolean }) | null = null;
  /** When a `vm-boot` entry was proposed that the log has not delivered yet; null: none is pending. */
  private proposedAt: Milliseconds | null = null;
  private quorumReadyAt: Milliseconds | null = null;
  /** The reason for the next boot; null: it is only known that no guest is left. */
  private reason: string | null = null;

  constructor(options: EngineOptions, ports: BootsPorts) {
    this.options = options;
    this.ports = ports;
    this.rests = new BootBackOff(options.boot);
  }

  /** What the VM is waiting for, while this replica leads and no guest may serve; otherwise null. */
  get wait(): BootWait | null {
    return this.waiting;
  }

  /** Called when this replica gains or loses leadership, and after a boot. */
  reset(): void {
    this.waiting = this.proposedAt = this.quorumReadyAt = this.reason = null;
    this.starting = false;
  }

  /** Handles a committed `vm-boot` log entry. `leads`: this replica proposed it. */
  booted(payload: Uint8Array, leads: boolean, now: Milliseconds): void {
    if (leads) this.ports.announce({ type: 'boot', reason: this.reason ?? 'no guest is left' });
    if (this.ports.keeper.runs && payload[1] === byOperator)
      this.ports.log('warn', 'GUEST_GIVEN_UP: an operator has booted another guest, so the one here stops');
    this.rests.booted(now);
    this.reset();
    this.starting = leads;
  }

  /** Marks the next boot as intended, so that it does not count towards a crash loop. */
  expect(reason: string): void {
    this.reason = reason;
    this.rests.endedOnPurpose();
  }

  /** Decides whether to boot the VM and to admit input. `wanted`: the VM should be running. */
  decide(facts: LeadingFacts, wanted: boolean): void {
    const { now, survey } = facts;
    const { keeper, shape, media } = this.ports;
    const { succession, members, own } = survey;
    this.noticeLostBoot(facts.progress, now);
    const reachable = survey.others.filter(({ report, apart }) => report !== null && !apart);
    const decision = decideBoot(
      {
        now,
        leadingSince: facts.since,
        viewCommitted: facts.committed,
        members: members.length,
        guestMembers: members.filter(({ witness }) => !witness).length,
        selfCanRun: this.options.canRunGuest,
        own: own.report!,
        ownReadyAt: keeper.state.phase === 'running' ? keeper.state.since : null,
        peers: reachable.map(({ report }) => report!),
        peersCanRun: reachable.filter(({ witness }) => !witness).length,
        lastBootOp: keeper.history.bootOp,
        bootsHere: wanted && succession.type === 'boot' && succession.node === own.node,
        bootProposed: this.proposedAt !== null,
        backOffUntil: this.rests.until,
        quorumReadyAt: this.quorumReadyAt,
      },
      this.options.boot,
    );
    if (decision.quorumReady) this.quorumReadyAt ??= now;
    if (decision.complete) this.starting = false;
    if (decision.admit) keeper.send({ type: 'admitted', bootOp: own.report!.bootOp });
    if (decision.boot && !shape.precedesBoot(facts.view) && !media.precedesBoot(facts.view)) {
      const usual = keeper.history.bootOp === 0 ? 'the cluster has started' : 'no guest is left';
      const text = survey.origin?.chosen === true ? operatorReason : (this.reason ?? usual);
      this.proposeBoot({ cause: 'no-guest', inSync: inSyncOf(members) }, text, now);
    }
    this.noteWait(wanted && this.proposedAt === null ? succession : { type: 'pending' }, facts);
  }

  /** Proposes a cold boot, which stops every guest and boots the VM on this member. `reason`: for the journal. */
  proposeBoot(why: PowerReason, reason: string, now: Milliseconds): void {
    if (this.proposedAt !== null) return;
    if (!decideDisruption({ act: 'boot', reason: why }, this.ports.recordDisruption)) return;
    this.proposedAt = now;
    this.reason = reason;
    this.ports.log('info', 'guests are booted', { reason });
    const [mode, flag] = [bootModes[this.options.boot.mode], reason === operatorReason ? byOperator : 0];
    const payload = Uint8Array.of(mode, flag, 0, 0, 0, 0, 0, 0);
    payload[keepsBootableAt] = Number(this.options.holdsAllOutput && flag !== byOperator);
    this.ports.plane.propose(entryKinds.vmBoot, payload);
  }

  /**
   * Discards, on an operator's order, whatever state the `discarded` members have or had. Once the VM waits
   * for no other member, it continues from the guest or the disks of `from`, even if they are out of date.
   * Returns the reason for a refusal; null: done.
   */
  discardMembers(discarded: readonly NodeId[], from: NodeId | null, view: View): string | null {
    const { roster, plane } = this.ports;
    const survey = roster.survey();
    const { succession } = survey;
    if (this.waiting === null || succession.type !== 'wait') return 'the VM waits for no member';
    if (!discarded.every((member) => succession.members.includes(member)))
      return 'the VM does not wait for all of them';
    const [newest] = succession.stale;
    const guest = from === null ? newest : succession.stale.find((node) => node === from);
    const refused = guest === undefined ? this.chooseDisks(discarded, from, view, survey) : null;
    if (refused !== null) return refused;
    for (const peer of discarded) {
      this.ports.log('warn', "GUEST_GIVEN_UP: an operator discards the member's guest", { peer });
      roster.holders.assumeNoGuest(peer);
    }
    const left = survey.members.filter(
      ({ node }) => succession.members.includes(node) && !discarded.includes(node),
    );
    if (guest === undefined) this.reason = operatorReason;
    // The choice goes through the log, so that the chosen member knows of it when it leads next.
    else if (left.every(({ rank }) => rank !== 'unknown'))
      plane.propose(entryKinds.inSync, encodeInSync({ members: [guest], count: countOnOperatorChoice }));
    return null;
  }

  /**
   * After `falcon recover`: continues the VM from the local guest or disks, even if they are out of date.
   * Returns the reason for a refusal; null: done.
   */
  continueHere(view: View): string | null {
    const { roster, plane, disks } = this.ports;
    const { succession, own } = roster.survey();
    if (succession.type !== 'wait') return null;
    if (succession.stale.includes(own.node)) {
      plane.propose(entryKinds.inSync, encodeInSync({ members: [own.node], count: countOnOperatorChoice }));
      return null;
    }
    return disks === null ? null : disks.choose(own.node, view);
  }

  /**
   * Selects the disks to boot from. The operator must name a member if the newest disks are being discarded.
   * Returns the reason for a refusal; null: done.
   */
  private chooseDisks(
    discarded: readonly NodeId[],
    from: NodeId | null,
    view: View,
    { origin, succession }: Survey,
  ): string | null {
    const { disks } = this.ports;
    if (from !== null)
      return disks === null ? 'it has no reachable guest with a consistent state' : disks.choose(from, view);
    // Only this primary knows of the discarded guests. The choice also ends the wait of the member that boots.
    const endsWait = succession.type === 'wait' && succession.members.every((one) => discarded.includes(one));
    if (endsWait && disks !== null && origin?.member != null) return disks.choose(origin.member, view);
    const needed = origin?.awaited.some((member) => discarded.includes(member)) ?? false;
    return needed ? 'choose the disks that the VM boots from with --from' : null;
  }

  /**
   * Detects that a proposed `vm-boot` log entry was dropped, so that it is repeated. A full log drops
   * proposals silently. The sign is that the log has delivered all its entries, and that one was not among
   * them.
   */
  private noticeLostBoot({ deliveredOp, lastOp }: PlaneProgress, now: Milliseconds): void {
    if (this.proposedAt === null || deliveredOp < lastOp) return;
    if (now - this.proposedAt >= this.options.boot.rebootWaitMs) this.proposedAt = null;
  }

  private noteWait(succession: Succession, facts: LeadingFacts): void {
    if (succession.type === 'guest' || succession.type === 'pending') {
      this.waiting = null;
      return;
    }
    const { members, stale } = succession.type === 'wait' ? succession : { members: [], stale: [] };
    const first = this.ports.keeper.history.bootOp === 0;
    const backOffUntil = first ? facts.since + this.options.boot.firstBootWaitMs : this.rests.until;
    const since = this.waiting?.since ?? facts.now;
    const logged = members.length > 0 && facts.now - since >= briefMs;
    if (logged && this.waiting?.logged !== true)
      this.ports.log('warn', 'the VM waits for members that may have its newest state', { members });
    const guest = stale.length > 0 ? 'behind' : 'none';
    const bootAt = members.length > 0 ? this.endOfWait(members, facts.survey) : backOffUntil;
    this.waiting = { guest, since, members, bootAt, logged };
  }

  /** When the VM boots without the `awaited` members, if they stay silent; null: the wait has no limit. */
  private endOfWait(awaited: readonly NodeId[], { origin, members }: Survey): Milliseconds | null {
    const { roster } = this.ports;
    const isSilent = (member: NodeId): boolean =>
      members.some(({ node, report }) => node === member && report === null) && !roster.showsGuest(member);
    if (origin?.member == null || !awaited.every(isSilent)) return null;
    return Math.max(...awaited.map((member) => roster.guestOverdueAt(member)));
  }
}
