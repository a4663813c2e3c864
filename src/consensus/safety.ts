/**
 * The safety settings, which members rely on in each other, and how they change at run time. They are the
 * timeouts behind the lease, and the durability of acknowledged entries.
 *
 * A primary releases output for one lease after a heartbeat, because the members that acknowledged it do not
 * vote for that long. So no primary may use a longer lease than any other member waits for. A change
 * therefore takes two log entries:
 * - From `announce` on, a member applies the stricter of both settings. It leads with the shorter lease,
 *   waits for the longer, and fsyncs its log if either setting requires that.
 * - `adopt` is proposed once all members have confirmed that. `keep` aborts the change instead, at any stage.
 *
 * So once an `adopt` of `disk` durability is committed, every member has its acknowledged entries on disk.
 */
import { areCounts } from '../wire/disk-history.js';
import type { CoreOptions, Milliseconds } from './types.js';

export interface Timing {
  readonly heartbeatMs: Milliseconds;
  readonly leaseMs: Milliseconds;
  readonly driftMarginMs: Milliseconds;
  readonly electionTimeoutMinMs: Milliseconds;
  readonly electionTimeoutMaxMs: Milliseconds;
}

export const timingKeys = [
  'heartbeatMs',
  'leaseMs',
  'driftMarginMs',
  'electionTimeoutMinMs',
  'electionTimeoutMaxMs',
] as const satisfies readonly (keyof Timing)[];

/** As in src/api/config/config.ts. */
export type Durability = 'disk' | 'memory';

export interface Safety extends Timing {
  readonly durability: Durability;
}

/** The first protocol version that can change the durability through the log. */
export const durabilityVersion = 10;

export interface SafetyState {
  /** The number of changes announced so far. */
  readonly count: number;
  readonly inForce: Safety;
  /** Announced, but not adopted yet; null: no change is pending. */
  readonly next: Safety | null;
  /** The lowest protocol version that may continue this log; 0: any. */
  readonly version: number;
}

export type SafetyEntry =
  | { readonly step: 'announce'; readonly count: number; readonly from: Safety; readonly to: Safety }
  | { readonly step: 'adopt' | 'keep'; readonly count: number };

/** The state after a committed entry. A stale entry returns the same object. */
export function applied(state: SafetyState, entry: SafetyEntry): SafetyState {
  const { count, inForce, next } = state;
  if (entry.step === 'announce') {
    const fits = next === null && entry.count === count + 1 && sameSafety(entry.from, inForce);
    const version = Math.max(state.version, versionFor(entry.from, entry.to));
    return fits ? { count: entry.count, inForce, next: entry.to, version } : state;
  }
  if (next === null || entry.count !== count) return state;
  return { ...state, inForce: entry.step === 'adopt' ? next : inForce, next: null };
}

/** The protocol version that all members need for this change; 0: any. */
export function versionFor(from: Safety, to: Safety): number {
  return from.durability === to.durability ? 0 : durabilityVersion;
}

/** Whether `one` reflects a later log position than `other`. */
export function isNewer(one: SafetyState, other: SafetyState): boolean {
  return one.count === other.count ? one.next === null && other.next !== null : one.count > other.count;
}

/** The heartbeat interval and lease that a primary uses: the shorter of both settings. */
export function ledBy({ inForce, next }: SafetyState): Pick<Timing, 'heartbeatMs' | 'leaseMs'> {
  const other = next ?? inForce;
  return {
    heartbeatMs: Math.min(inForce.heartbeatMs, other.heartbeatMs),
    leaseMs: Math.min(inForce.leaseMs, other.leaseMs),
  };
}

/** The timeouts that a member observes before it votes or campaigns: the longer of both settings. */
export function waitedFor({
  inForce,
  next,
}: SafetyState): Pick<
  CoreOptions,
  'leaseMs' | 'driftMarginMs' | 'electionTimeoutMinMs' | 'electionTimeoutMaxMs'
> {
  const other = next ?? inForce;
  return {
    leaseMs: Math.max(inForce.leaseMs, other.leaseMs),
    driftMarginMs: Math.max(inForce.driftMarginMs, other.driftMarginMs),
    electionTimeoutMinMs: Math.max(inForce.electionTimeoutMinMs, other.electionTimeoutMinMs),
    electionTimeoutMaxMs: Math.max(inForce.electionTimeoutMaxMs, other.electionTimeoutMaxMs),
  };
}

/** Whether an entry must be on disk before it is acknowledged. */
export function forces({ inForce, next }: SafetyState): boolean {
  return inForce.durability === 'disk' || next?.durability === 'disk';
}

/**
 * The state at startup. `remembered`: the state at the last stop. `configured`: the configuration, which may
 * have been edited while no replica ran. A pending change continues, because other members may have adopted
 * it.
 */
export function safetyAtStart(configured: Safety, remembered: SafetyState | null): SafetyState {
  if (remembered !== null && remembered.next !== null) return remembered;
  const { count, version } = remembered ?? { count: 0, version: 0 };
  return { count, inForce: configured, next: null, version };
}

export function sameSafety(one: Safety, other: Safety): boolean {
  return one.durability === other.durability && timingKeys.every((key) => one[key] === other[key]);
}

/** Extracts the safety settings from a configuration. */
export function safetyOf({
  timing,
  durability,
}: {
  readonly timing: Timing;
  readonly durability: Durability;
}): Safety {
  const { heartbeatMs, leaseMs, driftMarginMs, electionTimeoutMinMs, electionTimeoutMaxMs } = timing;
  return { heartbeatMs, leaseMs, driftMarginMs, electionTimeoutMinMs, electionTimeoutMaxMs, durability };
}

const steps = ['announce', 'adopt', 'keep'] as const;
const durabilities = ['disk', 'memory'] as const satisfies readonly Durability[];

/** Plain numbers, for the log. Every protocol version can decode an entry that keeps the durability. */
export function encodeSafetyEntry(entry: SafetyEntry): number[] {
  const head = [steps.indexOf(entry.step), entry.count];
  if (entry.step !== 'announce') return head;
  const { from, to } = entry;
  const kinds = versionFor(from, to) === 0 ? [] : [codeOf(from), codeOf(to)];
  return [...head, ...numbersOf(from), ...numbersOf(to), ...kinds];
}

/** null: not a safety entry. `durability`: the local setting, for an entry that omits it. */
export function decodeSafetyEntry(value: unknown, durability: Durability): SafetyEntry | null {
  if (!areCounts(value)) return null;
  const [code = -1, count = 0, ...rest] = value;
  const step = steps[code];
  if (step === undefined || count === 0) return null;
  if (step !== 'announce') return rest.length === 0 ? { step, count } : null;
  const [times, kinds] = [rest.slice(0, 2 * timingKeys.length), rest.slice(2 * timingKeys.length)];
  if (times.length !== 2 * timingKeys.length || (kinds.length !== 0 && kinds.length !== 2)) return null;
  const [from, to] = kinds.length === 0 ? [durability, durability] : kinds.map((kind) => durabilities[kind]);
  if (from === undefined || to === undefined) return null;
  return {
    ...{ step, count },
    from: safetyFrom(times, from),
    to: safetyFrom(times.slice(timingKeys.length), to),
  };
}

/** Plain numbers, for messages and storage. While `version` is 0, the durability is omitted. */
export function encodeSafetyState({ count, inForce, next, version }: SafetyState): number[] {
  const times = [...numbersOf(inForce), ...(next === null ? [] : numbersOf(next))];
  return [count, ...times, ...(version === 0 ? [] : [version, codeOf(inForce), codeOf(next ?? inForce)])];
}

/** null: malformed. `durability`: the local setting, for a state that omits it. */
export function decodeSafetyState(value: unknown, durability: Durability): SafetyState | null {
  if (!areCounts(value)) return null;
  const [count = 0, ...rest] = value;
  const sets = Math.floor(rest.length / timingKeys.length);
  const [version = 0, ...kinds] = rest.slice(sets * timingKeys.length);
  if (
    (sets !== 1 && sets !== 2) ||
    (version === 0 ? rest.length % timingKeys.length : kinds.length - 2) !== 0
  )
    return null;
  const [now, then] = version === 0 ? [durability, durability] : kinds.map((kind) => durabilities[kind]);
  if (now === undefined || then === undefined) return null;
  return {
    count,
    inForce: safetyFrom(rest, now),
    next: sets === 1 ? null : safetyFrom(rest.slice(timingKeys.length), then),
    version,
  };
}

function codeOf({ durability }: Safety): number {
  return durabilities.indexOf(durability);
}

function numbersOf(timing: Timing): number[] {
  return timingKeys.map((key) => timing[key]);
}

function safetyFrom(numbers: readonly number[], durability: Durability): Safety {
  const [
    heartbeatMs = 0,
    leaseMs = 0,
    driftMarginMs = 0,
    electionTimeoutMinMs = 0,
    electionTimeoutMaxMs = 0,
  ] = numbers;
  return { heartbeatMs, leaseMs, driftMarginMs, electionTimeoutMinMs, electionTimeoutMaxMs, durability };
}
