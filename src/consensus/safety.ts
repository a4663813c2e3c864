/**
 * What members rely on of each other, and how it changes while replicas run: the times that leases rest on, and whether an entry that
 * was acknowledged is on a disk.
 *
 * A primary lets output leave for one lease after a heartbeat, since whoever acknowledged it helps nobody else into office
 * for as long. So nobody may lead by a longer lease than all others wait for. Two entries of the log change the settings: from
 * `announce` on a member goes by the stricter of both (it leads by the shorter lease, waits for the longer, and forces its log if
 * either says so); `adopt` is proposed when all members have said that they do. `keep` gives the change up, whoever has come how far.
 * So once an `adopt` that asks for disks is committed, every member has on its disk what it has acknowledged.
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

/** As src/api/config/config.ts has it. */
export type Durability = 'disk' | 'memory';

export interface Safety extends Timing {
  readonly durability: Durability;
}

/** The first version of the protocol whose members read of another durability in the log. */
export const durabilityVersion = 10;

export interface SafetyState {
  /** Changes that were announced so far. */
  readonly count: number;
  readonly inForce: Safety;
  /** Announced, and not in force yet; null: nothing is. */
  readonly next: Safety | null;
  /** Whoever shall go on with this log must speak this version of the protocol; 0: any. */
  readonly version: number;
}

export type SafetyEntry =
  | { readonly step: 'announce'; readonly count: number; readonly from: Safety; readonly to: Safety }
  | { readonly step: 'adopt' | 'keep'; readonly count: number };

/** The state behind a committed entry. The same object: the entry comes too late, and changes nothing. */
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

/** The version of the protocol that all members must speak for this change; 0: any. */
export function versionFor(from: Safety, to: Safety): number {
  return from.durability === to.durability ? 0 : durabilityVersion;
}

/** Whether the log was read further by whoever says `one` than by whoever says `other`. */
export function isNewer(one: SafetyState, other: SafetyState): boolean {
  return one.count === other.count ? one.next === null && other.next !== null : one.count > other.count;
}

/** What a primary leads by. */
export function ledBy({ inForce, next }: SafetyState): Pick<Timing, 'heartbeatMs' | 'leaseMs'> {
  const other = next ?? inForce;
  return {
    heartbeatMs: Math.min(inForce.heartbeatMs, other.heartbeatMs),
    leaseMs: Math.min(inForce.leaseMs, other.leaseMs),
  };
}

/** What a member waits for before it votes or stands. */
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
 * What a replica starts with. `remembered`: what it had when it stopped. `configured`: what its configuration has, which may have
 * been changed while no replica ran. A change that was under way goes on: others may have taken it over.
 */
export function safetyAtStart(configured: Safety, remembered: SafetyState | null): SafetyState {
  if (remembered !== null && remembered.next !== null) return remembered;
  const { count, version } = remembered ?? { count: 0, version: 0 };
  return { count, inForce: configured, next: null, version };
}

export function sameSafety(one: Safety, other: Safety): boolean {
  return one.durability === other.durability && timingKeys.every((key) => one[key] === other[key]);
}

/** Of a whole configuration, these settings alone. */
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

/** As plain numbers, for the log. What changes no durability is read by every version of the protocol. */
export function encodeSafetyEntry(entry: SafetyEntry): number[] {
  const head = [steps.indexOf(entry.step), entry.count];
  if (entry.step !== 'announce') return head;
  const { from, to } = entry;
  const kinds = versionFor(from, to) === 0 ? [] : [codeOf(from), codeOf(to)];
  return [...head, ...numbersOf(from), ...numbersOf(to), ...kinds];
}

/** null: it is none. `durability`: what is in force here, for an entry that says nothing of it. */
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

/** As plain numbers, for mail and memory. As long as every version may go on with the log, every version reads it. */
export function encodeSafetyState({ count, inForce, next, version }: SafetyState): number[] {
  const times = [...numbersOf(inForce), ...(next === null ? [] : numbersOf(next))];
  return [count, ...times, ...(version === 0 ? [] : [version, codeOf(inForce), codeOf(next ?? inForce)])];
}

/** null: it is none. `durability`: what is in force here, for a state that says nothing of it. */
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
