/**
 * When the primary boots guests, and when it lets input in. Pure: facts in, a decision out.
 *
 * A guest lives from one vm-boot entry of the log on and executes every frame behind it. A new vm-boot ends every guest
 * of an earlier one, so it is proposed only when succession.ts has found that nothing is lost by it.
 * Guests that boot by themselves are waited for before input is admitted. Copies of the primary's guest are not: what
 * clients may hear until they exist is for `output.whenUnprotected` to say.
 */
import type { GuestReport } from '../wire/engine-mail.js';

export interface BootFacts {
  readonly now: number;
  /** When this replica became primary. */
  readonly leadingSince: number;
  /** The view's first entry is committed. */
  readonly viewCommitted: boolean;
  readonly members: number;
  /** Members that can run a guest, self included if it can. */
  readonly guestMembers: number;
  readonly selfCanRun: boolean;
  readonly own: GuestReport;
  /** When this replica's guest became ready; null: it is not. */
  readonly ownReadyAt: number | null;
  /** Peers that are connected and can run a guest. */
  readonly peersCanRun: number;
  /** Reports of peers that are connected. */
  readonly peers: readonly GuestReport[];
  /** The newest vm-boot entry known to be committed or in the log; 0: none. */
  readonly lastBootOp: number;
  /** The VM is to run, and to boot on this member. */
  readonly bootsHere: boolean;
  /** A vm-boot was proposed and has not come through the log yet. */
  readonly bootProposed: boolean;
  /** When guests may be booted again: those that end soon after each boot are given longer and longer rests. */
  readonly restUntil: number;
  /** When a quorum of guests was first seen ready in this view; null: not yet. */
  readonly quorumReadyAt: number | null;
}

/** In the first byte of a vm-boot: all boot, or the primary alone and the others become copies of its guest. */
export const bootModes = { each: 0, clone: 1 } as const;

export interface BootPolicyOptions {
  /** The guest knows nothing that would be lost with it: no member is waited for that may have it. */
  readonly expendable?: boolean;
  readonly mode: keyof typeof bootModes;
  /** How long to wait for members that have not reported before a first boot, with a log that is new. */
  readonly firstBootWaitMs: number;
  /** With `clone`: for how long a boot counts as incomplete while guests are still to be made copies. */
  readonly fillWaitMs: number;
  /** How long input waits for members that have not reported: they may have a guest, too. */
  readonly rebootWaitMs: number;
  /** How long to wait for the other guests once a quorum is ready. */
  readonly quorumReadyWaitMs: number;
  /** Between two boots when guests end soon after them: doubles from the first to the second. */
  readonly againMinMs: number;
  readonly againMaxMs: number;
}

export interface BootDecision {
  readonly boot: boolean;
  readonly admit: boolean;
  /** No further guest of the newest boot is waited for. */
  readonly complete: boolean;
  readonly quorumReady: boolean;
}

export function decideBoot(facts: BootFacts, options: BootPolicyOptions): BootDecision {
  const all = [facts.own, ...facts.peers];
  const newest = Math.max(facts.lastBootOp, ...all.map((report) => report.bootOp));
  const ready = all.filter(
    (report) => report.phase === 'running' && report.bootOp === newest && newest > 0,
  ).length;
  const quorum = Math.floor(facts.members / 2) + 1;
  const quorumReady =
    ready > 0 && ready >= Math.min(quorum, facts.guestMembers, reachable(facts, options, all, newest));
  const runs = facts.own.phase === 'running' && facts.own.bootOp === newest;
  const complete = runs && isComplete(facts, options, all, newest, ready, quorumReady);
  const admitted = all.some((report) => report.admittedBootOp === newest);
  const admit = complete || (runs && (admitted || options.mode === 'clone'));
  const boot = facts.bootsHere && !facts.bootProposed && facts.viewCommitted && mayBoot(facts, options, all);
  return { boot, admit, complete, quorumReady };
}

/**
 * How many guests of the newest boot there can still be. A member that came back without its guest does not
 * count: waiting for it would be waiting for ever, and the service would be down though a guest is there.
 */
function reachable(
  facts: BootFacts,
  options: BootPolicyOptions,
  all: readonly GuestReport[],
  newest: number,
): number {
  const waited = facts.now - facts.leadingSince;
  const holding = all.filter((report) => report.bootOp === newest).length;
  const silent = waited >= options.rebootWaitMs ? 0 : facts.members - all.length;
  // As long as the others had time to be filled since there was something to fill them with.
  const since = facts.ownReadyAt ?? facts.now;
  const filling = options.mode === 'clone' && facts.now - since < options.fillWaitMs;
  const filled = filling ? 1 + facts.peersCanRun : 0;
  return Math.max(holding, filled) + silent;
}

function isComplete(
  facts: BootFacts,
  options: BootPolicyOptions,
  all: readonly GuestReport[],
  newest: number,
  ready: number,
  quorumReady: boolean,
): boolean {
  if (ready >= Math.min(facts.guestMembers, reachable(facts, options, all, newest))) return true;
  return (
    quorumReady &&
    facts.quorumReadyAt !== null &&
    facts.now - facts.quorumReadyAt >= options.quorumReadyWaitMs
  );
}

function mayBoot(facts: BootFacts, options: BootPolicyOptions, all: readonly GuestReport[]): boolean {
  // With `clone` nobody else boots.
  if (options.mode === 'clone' && !facts.selfCanRun) return false;
  if (facts.lastBootOp > 0) return facts.now >= facts.restUntil;
  // So that all begin together. It loses nothing if somebody comes later.
  return all.length === facts.members || facts.now - facts.leadingSince >= options.firstBootWaitMs;
}

/** When guests may be booted again. One that lived for a while may be at once; others rest, twice as long each time. */
export class BootRests {
  /** Boots in a row of which each came soon after the one before. */
  row = 0;
  until = 0;
  private bootedAt: number | null = null;
  private readonly options: Pick<BootPolicyOptions, 'againMinMs' | 'againMaxMs'>;

  constructor(options: Pick<BootPolicyOptions, 'againMinMs' | 'againMaxMs'>) {
    this.options = options;
  }

  /** The last run ended on purpose, and is no part of a crash loop. */
  forgive(): void {
    if (this.bootedAt !== null) this.until = this.bootedAt + this.options.againMinMs;
    this.bootedAt = null;
  }

  /** A vm-boot has come through the log. */
  booted(now: number): void {
    const { againMinMs, againMaxMs } = this.options;
    const soon = this.bootedAt !== null && now - this.bootedAt < 2 * againMaxMs;
    this.row = soon ? this.row + 1 : 0;
    this.bootedAt = now;
    this.until = now + Math.min(againMinMs * 2 ** this.row, againMaxMs);
  }
}
