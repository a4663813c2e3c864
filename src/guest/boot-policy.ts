/**
 * Decides when the primary boots guests, and when it admits input. The decision is a pure function of facts.
 *
 * A guest starts at a `vm-boot` log entry, and executes every frame after it. A new such entry stops all
 * guests of earlier ones, so it is proposed only when succession.ts has found that no state is lost.
 *
 * If each member boots its own guest, input is admitted only after waiting for those guests. If the backups
 * get theirs by an initial sync, input does not wait: `output.whenUnprotected` decides whether clients get
 * responses in the meantime.
 */
import type { GuestReport } from '../wire/engine-mail.js';

export interface BootFacts {
  readonly now: number;
  /** When this replica became primary. */
  readonly leadingSince: number;
  /** The view's first entry is committed. */
  readonly viewCommitted: boolean;
  readonly members: number;
  /** The number of members that can run a guest, including this one if it can. */
  readonly guestMembers: number;
  readonly selfCanRun: boolean;
  readonly own: GuestReport;
  /** When this replica's guest became ready; null: it is not ready. */
  readonly ownReadyAt: number | null;
  /** The number of connected peers that can run a guest. */
  readonly peersCanRun: number;
  /** Reports of peers that are connected. */
  readonly peers: readonly GuestReport[];
  /** The op of the newest `vm-boot` entry that is known to be committed or in the log; 0: there is none. */
  readonly lastBootOp: number;
  /** The VM should be running, and this member is the one on which it must boot. */
  readonly bootsHere: boolean;
  /** A `vm-boot` log entry was proposed, and is not committed yet. */
  readonly bootProposed: boolean;
  /** The earliest time for another boot. It backs off while guests keep exiting soon after they boot. */
  readonly backOffUntil: number;
  /** When a quorum of guests was first seen ready in this view; null: not yet. */
  readonly quorumReadyAt: number | null;
}

/**
 * The first byte of a `vm-boot` log entry. `each`: every member boots a guest. `clone`: only the primary
 * does, and the others get its guest by an initial sync.
 */
export const bootModes = { each: 0, clone: 1 } as const;

export interface BootPolicyOptions {
  /**
   * The guest has no state worth keeping, so a boot does not wait for members that may still have a guest.
   */
  readonly expendable?: boolean;
  readonly mode: keyof typeof bootModes;
  /** How long the first boot, with a new log, waits for members that have not reported. */
  readonly firstBootWaitMs: number;
  /** If only the primary boots (`clone`): how long a boot stays incomplete while initial syncs are due. */
  readonly fillWaitMs: number;
  /** The guest counts as ready after a time, and does not report it. */
  readonly isReadyByTimer?: boolean;
  /**
   * How long input waits for members that have not reported, since they may have a guest too, and how long a
   * boot waits for the disks that served last.
   */
  readonly rebootWaitMs: number;
  /** How long a boot waits for a member that may have an in-sync guest, while its host shows none. */
  readonly silentMemberWaitMs: number;
  /** How long to wait for the other guests once a quorum is ready. */
  readonly quorumReadyWaitMs: number;
  /** The delay between boots in a crash loop. It doubles from `againMinMs` up to `againMaxMs`. */
  readonly againMinMs: number;
  readonly againMaxMs: number;
}

export interface BootDecision {
  readonly boot: boolean;
  readonly admit: boolean;
  /** The newest boot is complete: the primary waits for no further guest. */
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
    ready > 0 && ready >= Math.min(quorum, facts.guestMembers, expectedGuests(facts, options, all, newest));
  const runs = facts.own.phase === 'running' && facts.own.bootOp === newest;
  const complete = runs && isComplete(facts, options, all, newest, ready, quorumReady);
  const admitted = all.some((report) => report.admittedBootOp === newest);
  const admit = complete || (runs && (admitted || options.mode === 'clone'));
  const boot = facts.bootsHere && !facts.bootProposed && facts.viewCommitted && mayBoot(facts, options, all);
  return { boot, admit, complete, quorumReady };
}

/**
 * Returns how many guests of the newest boot can still be expected. A member that has come back without its
 * guest does not count: the wait for it would never end, and the service would stay down although a guest is
 * running.
 */
function expectedGuests(
  facts: BootFacts,
  options: BootPolicyOptions,
  all: readonly GuestReport[],
  newest: number,
): number {
  const waited = facts.now - facts.leadingSince;
  const holding = all.filter((report) => report.bootOp === newest).length;
  const silent = waited >= options.rebootWaitMs ? 0 : facts.members - all.length;
  // The backups' time for their initial syncs counts from when the primary's guest became ready.
  const since = facts.ownReadyAt ?? facts.now;
  const awaitsInitialSyncs = options.mode === 'clone' && facts.now - since < options.fillWaitMs;
  const afterInitialSyncs = awaitsInitialSyncs ? 1 + facts.peersCanRun : 0;
  return Math.max(holding, afterInitialSyncs) + silent;
}

function isComplete(
  facts: BootFacts,
  options: BootPolicyOptions,
  all: readonly GuestReport[],
  newest: number,
  ready: number,
  quorumReady: boolean,
): boolean {
  if (ready >= Math.min(facts.guestMembers, expectedGuests(facts, options, all, newest))) return true;
  return (
    quorumReady &&
    facts.quorumReadyAt !== null &&
    facts.now - facts.quorumReadyAt >= options.quorumReadyWaitMs
  );
}

function mayBoot(facts: BootFacts, options: BootPolicyOptions, all: readonly GuestReport[]): boolean {
  // With `clone` only the primary boots a guest, so it must be able to run one.
  if (options.mode === 'clone' && !facts.selfCanRun) return false;
  if (facts.lastBootOp > 0) return facts.now >= facts.backOffUntil;
  // The first boot waits for all members, so that they start together. The wait is limited, because nothing
  // is lost if a member joins later.
  return all.length === facts.members || facts.now - facts.leadingSince >= options.firstBootWaitMs;
}

/**
 * The back-off between boots. After a guest that ran for a while, the next may boot at once. In a crash loop
 * the delay doubles with each boot.
 */
export class BootBackOff {
  /** The number of consecutive boots that each came soon after the previous one. */
  quickBoots = 0;
  until = 0;
  private bootedAt: number | null = null;
  private readonly options: Pick<BootPolicyOptions, 'againMinMs' | 'againMaxMs'>;

  constructor(options: Pick<BootPolicyOptions, 'againMinMs' | 'againMaxMs'>) {
    this.options = options;
  }

  /** Records that the last run was ended on purpose, so that it does not count toward a crash loop. */
  endedOnPurpose(): void {
    if (this.bootedAt !== null) this.until = this.bootedAt + this.options.againMinMs;
    this.bootedAt = null;
  }

  /** Called when a `vm-boot` log entry is committed. */
  booted(now: number): void {
    const { againMinMs, againMaxMs } = this.options;
    const soon = this.bootedAt !== null && now - this.bootedAt < 2 * againMaxMs;
    this.quickBoots = soon ? this.quickBoots + 1 : 0;
    this.bootedAt = now;
    this.until = now + Math.min(againMinMs * 2 ** this.quickBoots, againMaxMs);
  }
}
