/**
 * The state that a node keeps across restarts: which members were replaced, which peers it has shared a log
 * with, how long its acknowledged heartbeats may bind it, and the safety settings from the log. It is one
 * small file in the node's directory, replaced and fsynced before anything relies on it.
 */

import type { Place } from '../../adapters/control/hello.js';
import { longestWaits } from '../../consensus/adaptive-lease.js';
import {
  decodeSafetyState,
  type Durability,
  encodeSafetyState,
  type SafetyState,
  waitedFor,
} from '../../consensus/safety.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { Serial } from '../../lib/serial.js';
import type { Remembered } from '../../state/member-schemas.js';
import { readState, writeState, writeStateAsync } from '../../state/node-files.js';
import { compareVersions, firstVersion, type Membership } from '../../wire/membership.js';

export class Memory {
  private readonly directory: string;
  private readonly writes = new Serial();
  private state: Remembered;

  private constructor(directory: string, state: Remembered) {
    this.directory = directory;
    this.state = state;
  }

  /** null: it has never changed here. Errors: CONFIG_UNREADABLE. */
  static membership(directory: string): Membership | null {
    return readState(directory, 'remembered')?.membership ?? null;
  }

  /**
   * `nodes`, `membership`: as the configuration has them. Errors: CONFIG_INVALID if this node has run with others, MEMBER_REMOVED,
   * CONFIG_UNREADABLE if the file is damaged.
   */
  static open(directory: string, nodes: readonly string[], membership?: Membership): Memory {
    const known = readState(directory, 'remembered');
    const stored = known?.membership ?? firstVersion;
    if (known !== null && (known.retired === true || (membership?.recoveries ?? 0) > stored.recoveries))
      throw new FalconError('MEMBER_REMOVED', 'the VM was recovered without it');
    if (membership !== undefined && compareVersions(membership, stored) > 0) {
      const state = withMembers(known ?? { nodes, places: {}, boundMs: 0 }, membership);
      writeState(directory, 'remembered', state);
      return new Memory(directory, state);
    }
    if (known !== null && known.nodes.join(' ') !== nodes.join(' ')) {
      const text = `this node has run in a cluster of ${known.nodes.join(' ')}; now there are ${nodes.join(' ')}`;
      throw new FalconError('CONFIG_INVALID', text, { path: 'nodes' });
    }
    return new Memory(directory, known ?? { nodes, places: {}, boundMs: 0 });
  }

  get boundMs(): number {
    return this.state.boundMs;
  }

  /** null: the log has not changed them. `durability`: as the configuration has it. */
  safety(durability: Durability): SafetyState | null {
    return decodeSafetyState(this.state.safety, durability);
  }

  /** Resolves when it is on disk. */
  keepSafety(safety: SafetyState): Promise<void> {
    const { leaseMs, driftMarginMs } = longestWaits(waitedFor(safety), bounds.leaseCeilingMs);
    return this.write((state) => ({
      ...state,
      boundMs: Math.max(state.boundMs, leaseMs + driftMarginMs),
      safety: encodeSafetyState(safety),
    }));
  }

  /** Resolves when it is on disk. */
  keepMembership(membership: Membership): Promise<void> {
    return this.write((state) => withMembers(state, membership));
  }

  /** Resolves when it is on disk that this node never starts again. */
  retire(): Promise<void> {
    return this.write((state) => ({ ...state, retired: true }));
  }

  /** The member as `known` has it, or as it was met since. */
  newest<Known extends Place>(name: string, known: Known): Known {
    const place = this.state.places[name];
    return place !== undefined && place.incarnation > known.incarnation ? { ...known, ...place } : known;
  }

  /** Resolves when it is on disk. */
  learn(name: string, { incarnation, address, port }: Place): Promise<void> {
    const place = { incarnation, address, port };
    return this.write((state) =>
      this.knows(name, place) ? state : { ...state, places: { ...state.places, [name]: place } },
    );
  }

  /** null: that host has never answered. */
  lastMet(name: string, incarnation: number): Place | null {
    const place = this.state.met?.[name];
    return place?.incarnation === incarnation ? place : null;
  }

  /** Resolves when it is on disk. */
  noteMet(name: string, { incarnation, address, port }: Place): Promise<void> {
    return this.write((state) => {
      const known = this.lastMet(name, incarnation);
      if (known?.address === address && known.port === port) return state;
      return { ...state, met: { ...state.met, [name]: { incarnation, address, port } } };
    });
  }

  private knows(name: string, { incarnation }: Place): boolean {
    return incarnation <= (this.state.places[name]?.incarnation ?? 0);
  }

  /** Resolves when it is on disk. A shorter time may be noted only when the one before has passed. */
  bind(boundMs: number): Promise<void> {
    return this.write((state) => (boundMs === state.boundMs ? state : { ...state, boundMs }));
  }

  /** Resolves when the writes so far have ended. */
  idle(): Promise<void> {
    return this.writes.run(() => undefined);
  }

  private write(change: (state: Remembered) => Remembered): Promise<void> {
    return this.writes.run(async () => {
      const state = change(this.state);
      if (state !== this.state) await writeStateAsync(this.directory, 'remembered', state);
      this.state = state;
    });
  }
}

function withMembers(state: Remembered, membership: Membership): Remembered {
  return { ...state, nodes: membership.members.map(({ name }) => name), membership };
}
