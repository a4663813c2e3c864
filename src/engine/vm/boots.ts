/** Carries out the succession (src/guest/succession.ts) on a primary: it proposes cold boots, admits input, and takes an operator's word. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { bootModes, BootRests, decideBoot } from '../../guest/boot-policy.js';
import { keepsBootableAt } from '../../guest/bootable-set.js';
import { countOnWord, encodeInSync } from '../../guest/in-sync.js';
import type { Succession } from '../../guest/succession.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import type { View } from '../../wire/viewstamp.js';
import type { DiskRecord } from './disk-record.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { Roster, Survey } from './roster.js';
import type { ShapeChange } from './shape-change.js';
import type { BootWait, EngineOptions, EnginePorts } from '../types.js';

/** In the second byte of a vm-boot: an operator has given up the copies that may still have been there. */
const onWord = 1;
/** A wait that is over sooner is none to be told of. */
const briefMs = 1000;

export interface BootsPorts extends Pick<EnginePorts, 'log' | 'announce'> {
  readonly plane: Pick<DataPlane, 'propose'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'history' | 'runs' | 'send'>;
  readonly roster: Pick<Roster, 'holders' | 'survey'>;
  /** null: the VM has no disks. */
  readonly disks: Pick<DiskRecord, 'choose'> | null;
  readonly shape: Pick<ShapeChange, 'precedesBoot'>;
}

/** Of the view that this replica leads. */
export interface LeadingFacts {
  readonly now: Milliseconds;
  readonly view: View;
  readonly since: Milliseconds;
  /** Its first entry has come through the log, and so has all that was committed before. */
  readonly committed: boolean;
  readonly progress: PlaneProgress;
  readonly survey: Survey;
}

const operatorsWord = 'an operator has discarded the newest state';

export class Boots {
  readonly rests: BootRests;
  /** This primary has booted the VM, and other members are still getting their first guest. */
  starting = false;
  private readonly options: EngineOptions;
  private readonly ports: BootsPorts;
  private waiting: (BootWait & { readonly logged: boolean }) | null = null;
  /** When a vm-boot was proposed that has not come through the log yet; null: none was. */
  private proposedAt: Milliseconds | null = null;
  private quorumReadyAt: Milliseconds | null = null;
  /** Of the next boot; null: nothing more is known than that no guest is left. */
  private reason: string | null = null;

  constructor(options: EngineOptions, ports: BootsPorts) {
    this.options = options;
    this.ports = ports;
    this.rests = new BootRests(options.boot);
  }

  /** This replica leads, and no guest may serve; null: else. */
  get wait(): BootWait | null {
    return this.waiting;
  }

  /** A view of this replica begins or ends, or a boot is done. */
  reset(): void {
    this.waiting = this.proposedAt = this.quorumReadyAt = this.reason = null;
    this.starting = false;
  }

  /** A vm-boot has come through the log. `leads`: this replica has proposed it. */
  booted(payload: Uint8Array, leads: boolean, now: Milliseconds): void {
    if (leads) this.ports.announce({ type: 'boot', reason: this.reason ?? 'no guest is left' });
    if (this.ports.keeper.runs && payload[1] === onWord)
      this.ports.log('warn', 'GUEST_GIVEN_UP: an operator has booted another guest, so the one here stops');
    this.rests.booted(now);
    this.reset();
    this.starting = leads;
  }

  /** The next boot is wanted, and no part of a crash loop. */
  expect(reason: string): void {
    this.reason = reason;
    this.rests.forgive();
  }

  /** `wanted`: the VM is to run. */
  decide(facts: LeadingFacts, wanted: boolean): void {
    const { now, survey } = facts;
    const { keeper } = this.ports;
    const { succession, members, own } = survey;
    this.noticeLostBoot(facts.progress, now);
    const heard = survey.others.filter(({ report, apart }) => report !== null && !apart);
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
        peers: heard.map(({ report }) => report!),
        peersCanRun: heard.filter(({ witness }) => !witness).length,
        lastBootOp: keeper.history.bootOp,
        bootsHere: wanted && succession.type === 'boot' && succession.node === own.node,
        bootProposed: this.proposedAt !== null,
        restUntil: this.rests.until,
        quorumReadyAt: this.quorumReadyAt,
      },
      this.options.boot,
    );
    if (decision.quorumReady) this.quorumReadyAt ??= now;
    if (decision.complete) this.starting = false;
    if (decision.admit) keeper.send({ type: 'admitted', bootOp: own.report!.bootOp });
    if (decision.boot && !this.ports.shape.precedesBoot(facts.view)) {
      const usual = keeper.history.bootOp === 0 ? 'the cluster has started' : 'no guest is left';
      this.anew(survey.origin?.chosen === true ? operatorsWord : (this.reason ?? usual), now);
    }
    this.noteWait(wanted && this.proposedAt === null ? succession : { type: 'pending' }, facts);
  }

  /** Every guest ends, and the VM boots here. */
  anew(reason: string, now: Milliseconds): void {
    if (this.proposedAt !== null) return;
    this.proposedAt = now;
    this.reason = reason;
    this.ports.log('info', 'guests are booted', { reason });
    const [mode, word] = [bootModes[this.options.boot.mode], reason === operatorsWord ? onWord : 0];
    const payload = Uint8Array.of(mode, word, 0, 0, 0, 0, 0, 0);
    payload[keepsBootableAt] = Number(this.options.holdsAllOutput && word !== onWord);
    this.ports.plane.propose(entryKinds.vmBoot, payload);
  }

  /**
   * An operator's word: what these members have, or had, is given up. When the VM waits for nobody else it continues with
   * the guest or the disks of `from`, whatever they lack. Returns why not; null: it is as was said.
   */
  giveUp(given: readonly NodeId[], from: NodeId | null, view: View): string | null {
    const { roster, plane } = this.ports;
    const survey = roster.survey();
    const { succession } = survey;
    if (this.waiting === null || succession.type !== 'wait') return 'the VM waits for no member';
    if (!given.every((member) => succession.members.includes(member)))
      return 'the VM does not wait for all of them';
    const [newest] = succession.stale;
    const guest = from === null ? newest : succession.stale.find((node) => node === from);
    const refused = guest === undefined ? this.chooseDisks(given, from, view, survey) : null;
    if (refused !== null) return refused;
    for (const peer of given) {
      this.ports.log('warn', "GUEST_GIVEN_UP: an operator discards the member's guest", { peer });
      roster.holders.giveUp(peer);
    }
    const left = survey.members.filter(
      ({ node }) => succession.members.includes(node) && !given.includes(node),
    );
    if (guest === undefined) this.reason = operatorsWord;
    // Through the log, so that whoever has the guest, and leads next, knows of the word.
    else if (left.every(({ rank }) => rank !== 'unknown'))
      plane.propose(entryKinds.inSync, encodeInSync({ members: [guest], count: countOnWord }));
    return null;
  }

  /** After `falcon recover`: the VM continues with the guest or the disks here, whatever they lack. Returns why not. */
  continueHere(view: View): string | null {
    const { roster, plane, disks } = this.ports;
    const { succession, own } = roster.survey();
    if (succession.type !== 'wait') return null;
    if (succession.stale.includes(own.node)) {
      plane.propose(entryKinds.inSync, encodeInSync({ members: [own.node], count: countOnWord }));
      return null;
    }
    return disks === null ? null : disks.choose(own.node, view);
  }

  /** Whose disks are booted has to be said if those that were written last are given up. */
  private chooseDisks(
    given: readonly NodeId[],
    from: NodeId | null,
    view: View,
    { origin }: Survey,
  ): string | null {
    const { disks } = this.ports;
    if (from !== null)
      return disks === null ? 'it has no reachable guest with a consistent state' : disks.choose(from, view);
    const needed = origin?.awaited.some((member) => given.includes(member)) ?? false;
    return needed ? 'choose the disks that the VM boots from with --from' : null;
  }

  /** A log without room takes no entry, and does not say so: all that it holds has come through, and the vm-boot has not. */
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
    const restUntil = first ? facts.since + this.options.boot.firstBootWaitMs : this.rests.until;
    const since = this.waiting?.since ?? facts.now;
    const logged = members.length > 0 && facts.now - since >= briefMs;
    if (logged && this.waiting?.logged !== true)
      this.ports.log('warn', 'the VM waits for members that may have its newest state', { members });
    const guest = stale.length > 0 ? 'behind' : 'none';
    this.waiting = { guest, since, members, bootAt: members.length > 0 ? null : restUntil, logged };
  }
}
