/**
 * Which of its paths a pair of members uses, as a pure core. The member that dials decides.
 *
 * All paths are probed together. The one in use has failed if the fabric is silent, and another path answers several rounds
 * that it does not. So a peer that is dead or stalled moves nothing, and no timeout has to suit every network.
 * A path that answers probes has failed too if the members' connection over it keeps breaking, as with a wrong MTU.
 */
import { bounds } from '../lib/bounds.js';
import { HoldDown } from './hold-down.js';
import type { Path, PathState } from './pairs.js';

type Milliseconds = number;

export interface PathFacts {
  readonly now: Milliseconds;
  /** The path that is in use, or being dialled. */
  readonly current: number;
  readonly connected: boolean;
  /** When either member last missed the other on the fabric. */
  readonly suspectedAt: Milliseconds;
  /** A move would abort a resync. */
  readonly busy: boolean;
}

export interface PathSteps {
  /** Their probe connections are to be closed. */
  readonly close: readonly number[];
  /** Each gets a probe, or a new connection if it has none. */
  readonly probe: readonly number[];
  readonly move: { readonly to: number; readonly cause: 'failed' | 'preferred' } | null;
  /** The peer answers on another path only, so a move is near. */
  readonly rerouting: boolean;
  /** Until the next step. */
  readonly restMs: Milliseconds;
}

/** A path may take so many of its round trips longer than another. */
const roundTripsLate = 4;

class Probed {
  /** null: it has no connection that has answered. */
  upSince: Milliseconds | null = null;
  hasWorked = false;
  roundTripMs: Milliseconds | null = null;
  /** Of the oldest probe without an answer, on any connection, and on the present one. */
  askedAt: Milliseconds | null = null;
  waitsSince: Milliseconds | null = null;
  dialledAt: Milliseconds = -Infinity;
  /** The rounds that other paths have answered since `askedAt`. */
  overtaken: { rounds: number; readonly since: Milliseconds; sentAt: Milliseconds } | null = null;
  readonly holdDown = new HoldDown();

  isLate(now: Milliseconds, marginMs: Milliseconds): boolean {
    return now - (this.overtaken?.since ?? Infinity) >= marginMs + roundTripsLate * (this.roundTripMs ?? 0);
  }

  isLost(now: Milliseconds): boolean {
    return (this.overtaken?.rounds ?? 0) >= bounds.pathRoundsLost && this.isLate(now, 0);
  }
}

export class PathChoice {
  private readonly paths: readonly Pick<Path, 'isOptional'>[];
  private readonly probed: readonly Probed[];
  private readonly staggerMs: Milliseconds;
  private probedAt: Milliseconds = -Infinity;
  private metAt: Milliseconds = -Infinity;
  private wasRerouting = false;
  /** When the members' connection over the path in use has ended, or a dial has failed, while the peer lived. */
  private breaks: Milliseconds[] = [];

  /** Pairs return one after the other, so that the primary keeps its majority. `pair`: the ids of both members. */
  constructor(paths: readonly Pick<Path, 'isOptional'>[], pair: readonly [number, number]) {
    this.paths = paths;
    this.probed = paths.map(() => new Probed());
    this.staggerMs = (pair[0] + pair[1]) * bounds.pathProbeMs;
  }

  /** The peer is back, so the paths without a connection are dialled at once. */
  met(now: Milliseconds): void {
    if (this.probed.some(({ upSince }) => upSince !== null)) return;
    this.metAt = now;
    this.probedAt = -Infinity;
    for (const one of this.probed) if (one.waitsSince === null) one.dialledAt = -Infinity;
  }

  answered(path: number, sentAt: Milliseconds, now: Milliseconds): void {
    const own = this.probed[path]!;
    if (own.upSince === null || own.isLate(now, bounds.pathLateMs)) own.upSince = now;
    // A stall shows little about the path.
    own.roundTripMs = Math.min(now - sentAt, 2 * (own.roundTripMs ?? Infinity) + 1);
    own.hasWorked = true;
    own.askedAt = own.waitsSince = own.overtaken = null;
    for (const other of this.probed) {
      if (other.askedAt === null || other.askedAt > sentAt) continue;
      other.overtaken ??= { rounds: 0, since: now, sentAt: -Infinity };
      if (sentAt > other.overtaken.sentAt) other.overtaken.rounds++;
      other.overtaken.sentAt = Math.max(sentAt, other.overtaken.sentAt);
    }
  }

  /** Its probe connection has ended. */
  closed(path: number, now: Milliseconds): void {
    const own = this.probed[path]!;
    own.upSince = own.waitsSince = null;
    own.askedAt ??= now;
    // Whatever the others have answered, the peer itself is gone now.
    if (this.probed.every(({ upSince }) => upSince === null))
      for (const one of this.probed) one.overtaken = null;
  }

  /** Its probes get through, and the members' connection does not. */
  refused(path: number, now: Milliseconds): void {
    this.probed[path]!.holdDown.failed(now);
    this.closed(path, now);
  }

  /** The members' connection has ended, or was not made. */
  broke(now: Milliseconds): void {
    this.breaks = [...this.breaks.filter((at) => now - at < bounds.pathBreaksMs), now];
  }

  step(facts: PathFacts): PathSteps {
    const { now, current, connected } = facts;
    const silent = !connected || now - facts.suspectedAt < bounds.pathSuspicionMs;
    const move = this.moveFor(facts, silent);
    const close = this.where(
      (one, path) =>
        now - (one.waitsSince ?? now) >= bounds.pathDownMs || (path === current && move?.cause === 'failed'),
    );
    const inUse = this.probed[current]!;
    if (move?.cause === 'failed' && (connected || inUse.upSince !== null)) inUse.holdDown.failed(now);
    if (move !== null || inUse.upSince === null) this.breaks = [];
    for (const path of close) this.closed(path, now);
    const othersUp = this.where((one, path) => path !== current && one.upSince !== null).length > 0;
    const urgent = othersUp && silent && (connected || inUse.upSince === null);
    const intervalMs = urgent ? bounds.pathUrgentMs : bounds.pathProbeMs;
    const rerouting = connected && silent && inUse.isLate(now, bounds.pathUrgentMs / 3);
    // The next probe notifies the peer, whose election timer runs too.
    const isDue = now - this.probedAt >= intervalMs || (rerouting && !this.wasRerouting);
    this.wasRerouting = rerouting;
    const probe = isDue ? this.beginRound(now) : [];
    const restMs = Math.min(this.probedAt + intervalMs - now, urgent ? bounds.pathUrgentMs / 2 : Infinity);
    return { close, probe, move, rerouting, restMs };
  }

  /** As if it were not in use. */
  stateOf(path: number, now: Milliseconds): { state: PathState; roundTripMs: Milliseconds | null } {
    const { upSince, hasWorked, roundTripMs } = this.probed[path]!;
    if (upSince !== null) return { state: 'standby', roundTripMs };
    if (this.paths[path]!.isOptional && !hasWorked) return { state: 'unused', roundTripMs: null };
    return { state: now - this.metAt < 2 * bounds.pathDownMs ? 'unknown' : 'down', roundTripMs: null };
  }

  /** For so long it has worked. */
  upMs(path: number, now: Milliseconds): Milliseconds {
    return now - (this.probed[path]!.upSince ?? now);
  }

  private moveFor({ now, current, connected, busy }: PathFacts, silent: boolean): PathSteps['move'] {
    const working = this.where((one) => one.upSince !== null && !one.isLate(now, bounds.pathLateMs));
    const [other] = working.filter((path) => path !== current);
    if (other !== undefined && silent && this.probed[current]!.isLost(now))
      return { to: other, cause: 'failed' };
    if (other !== undefined && !connected && this.breaks.length >= bounds.pathBreaksMax)
      return { to: working.find((path) => path > current) ?? other, cause: 'failed' };
    const isSettled = (path: number): boolean =>
      !busy && this.upMs(path, now) >= this.probed[path]!.holdDown.ms + this.staggerMs;
    const isGone = !connected && this.probed.every(({ upSince }) => upSince === null);
    const [better = current] = isGone ? this.where((one) => one.hasWorked) : working.filter(isSettled);
    return better < current ? { to: better, cause: 'preferred' } : null;
  }

  private beginRound(now: Milliseconds): number[] {
    this.probedAt = now;
    const anyUp = this.probed.some(({ upSince }) => upSince !== null);
    const due = this.where((one, path) => {
      const isUnused = anyUp && this.stateOf(path, now).state === 'unused';
      const restMs = isUnused ? bounds.pathUnusedMs : bounds.pathProbeMs;
      return one.upSince !== null || (one.waitsSince === null && now - one.dialledAt >= restMs);
    });
    for (const one of due.map((path) => this.probed[path]!)) {
      if (one.upSince === null) one.dialledAt = now;
      one.askedAt ??= now;
      one.waitsSince ??= now;
    }
    return due;
  }

  private where(holds: (one: Probed, path: number) => boolean): number[] {
    return this.probed.flatMap((one, path) => (holds(one, path) ? [path] : []));
  }
}
