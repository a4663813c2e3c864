/**
 * What a node must not forget when it stops: which members were replaced by other hosts, with whom it has shared a log,
 * for how long a heartbeat that it acknowledged may bind it, and what the log has made of that. One small file in the node's directory, written anew and
 * forced before anything relies on it.
 */
import { join } from 'node:path';

import type { Place } from '../adapters/control/hello.js';
import { longestWaits } from '../consensus/patience.js';
import { decodeSafetyState, encodeSafetyState, waitedFor } from '../consensus/safety.js';
import type { Durability, SafetyState } from '../consensus/safety.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { readRecord, replaceFile } from '../lib/forced-file.js';
import { compareVersions, firstVersion, isMembership } from '../wire/membership.js';
import type { Membership } from '../wire/membership.js';

const fileName = 'remembered.json';

interface Remembered {
  /** Names of all members, in their order. Votes are counted by it. */
  readonly nodes: readonly string[];
  /** Absent: it has never changed. */
  readonly membership?: Membership;
  /** The VM was recovered without this node. */
  readonly retired?: true;
  /** By name: the newest host in its place that was met, or told of. */
  readonly places: Readonly<Record<string, Place>>;
  /** A lease with its drift margin: the longest that a heartbeat acknowledged before may bind. */
  readonly boundMs: number;
  /** Safety settings as the log had changed them, by consensus/safety.ts; absent: it has not. */
  readonly safety?: readonly number[];
  /** Where earlier releases have them. If both are there, such a release has run since. */
  readonly timing?: readonly number[];
}

export class Memory {
  private readonly path: string;
  private state: Remembered;

  private constructor(path: string, state: Remembered) {
    this.path = path;
    this.state = state;
  }

  /** null: it has never changed here. Errors: CONFIG_UNREADABLE. */
  static membership(directory: string): Membership | null {
    return readRecord(join(directory, fileName), isRemembered)?.membership ?? null;
  }

  /**
   * `nodes`, `membership`: as the configuration has them. Errors: CONFIG_INVALID if this node has run with others, MEMBER_REMOVED,
   * CONFIG_UNREADABLE if the file is damaged.
   */
  static open(directory: string, nodes: readonly string[], membership?: Membership): Memory {
    const path = join(directory, fileName);
    const known = readRecord(path, isRemembered);
    const stored = known?.membership ?? firstVersion;
    if (known !== null && (known.retired === true || (membership?.recoveries ?? 0) > stored.recoveries))
      throw new FalconError('MEMBER_REMOVED', 'the VM was recovered without it');
    if (membership !== undefined && compareVersions(membership, stored) > 0) {
      const memory = new Memory(path, known ?? { nodes, places: {}, boundMs: 0 });
      memory.keepMembership(membership);
      return memory;
    }
    if (known !== null && known.nodes.join(' ') !== nodes.join(' ')) {
      const text = `this node has run in a cluster of ${known.nodes.join(' ')}; now there are ${nodes.join(' ')}`;
      throw new FalconError('CONFIG_INVALID', text, { path: 'nodes' });
    }
    return new Memory(path, known ?? { nodes, places: {}, boundMs: 0 });
  }

  get boundMs(): number {
    return this.state.boundMs;
  }

  /** null: the log has not changed them. `durability`: as the configuration has it. */
  safety(durability: Durability): SafetyState | null {
    return decodeSafetyState(this.state.timing ?? this.state.safety, durability);
  }

  /** Returns when it is on disk. */
  keepSafety(safety: SafetyState): void {
    const { leaseMs, driftMarginMs } = longestWaits(waitedFor(safety), bounds.leaseCeilingMs);
    const boundMs = Math.max(this.state.boundMs, leaseMs + driftMarginMs);
    const { nodes, places, membership } = this.state;
    this.write({
      nodes,
      places,
      ...(membership && { membership }),
      boundMs,
      safety: encodeSafetyState(safety),
    });
  }

  /** Returns when it is on disk. */
  keepMembership(membership: Membership): void {
    this.write({ ...this.state, nodes: membership.members.map(({ name }) => name), membership });
  }

  /** Returns when it is on disk that this node never starts again. */
  retire(): void {
    this.write({ ...this.state, retired: true });
  }

  /** The member as `known` has it, or as it was met since. */
  newest<Known extends Place>(name: string, known: Known): Known {
    const place = this.state.places[name];
    return place !== undefined && place.incarnation > known.incarnation ? { ...known, ...place } : known;
  }

  /** Returns when it is on disk. */
  learn(name: string, { incarnation, address, port }: Place): void {
    if (incarnation <= (this.state.places[name]?.incarnation ?? 0)) return;
    const place = { incarnation, address, port };
    this.write({ ...this.state, places: { ...this.state.places, [name]: place } });
  }

  /** Returns when it is on disk. A shorter time may be noted only when the one before has passed. */
  bind(boundMs: number): void {
    if (boundMs !== this.state.boundMs) this.write({ ...this.state, boundMs });
  }

  private write(state: Remembered): void {
    replaceFile(this.path, `${JSON.stringify(state)}\n`);
    this.state = state;
  }
}

function isRemembered(value: unknown): value is Remembered {
  if (typeof value !== 'object' || value === null) return false;
  const { nodes, membership, places, boundMs, safety, timing } = value as Partial<
    Record<keyof Remembered, unknown>
  >;
  const isNumber = (one: unknown): boolean => typeof one === 'number' && one >= 0;
  return (
    Array.isArray(nodes) &&
    nodes.every((name) => typeof name === 'string') &&
    typeof places === 'object' &&
    places !== null &&
    Object.values(places as Record<string, Partial<Place> | null>).every(
      (place) => isNumber(place?.incarnation) && isNumber(place?.port) && typeof place?.address === 'string',
    ) &&
    isNumber(boundMs) &&
    (membership === undefined || isMembership(membership)) &&
    [safety, timing].every((one) => one === undefined || decodeSafetyState(one, 'disk') !== null)
  );
}
