/**
 * Carries out changes of what members rely on of each other: what the log says of it (consensus/safety.ts) counts here, in the data
 * plane and on disk before any other member hears that it does; the primary drives a change on, or gives it up.
 */
import { pack } from 'msgpackr';

import {
  applied,
  decodeSafetyEntry,
  decodeSafetyState,
  encodeSafetyEntry,
  encodeSafetyState,
  forces,
  isNewer,
  ledBy,
  sameSafety,
  versionFor,
} from '../../consensus/safety.js';
import type { Safety, SafetyEntry, SafetyState } from '../../consensus/safety.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { DataPlane } from '../../ports/data-plane.js';
import { mailTags } from '../../wire/engine-mail.js';
import { unpacked } from '../../wire/unpacked.js';
import type { View } from '../../wire/viewstamp.js';
import { changeTimeoutMs } from '../deadlines.js';
import type { FsyncTimes } from '../deadlines.js';
import { StoreJob } from '../store-job.js';
import type { StoreJobPorts } from '../store-job.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import type { Peers } from './peers.js';

export interface SafetyPorts
  extends StoreJobPorts, Pick<EnginePorts, 'keepSafety' | 'logIsForced' | 'speaks'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail' | 'setForce' | 'setTimes'>;
  readonly peers: Pick<Peers, 'connected' | 'reaches'>;
  readonly latency: FsyncTimes;
  /** The times to wait for have changed. */
  retimed(): void;
  view(): View;
}

export class SafetyChange {
  state: SafetyState;
  private readonly core: EngineOptions['core'];
  private readonly ports: SafetyPorts;
  /** What peers have said over the connection that they have now. */
  private readonly told = new Map<NodeId, { readonly state: SafetyState; readonly view: View }>();
  /** How often those were asked that have said nothing yet: what they said may have come before the connection was known here. */
  private readonly asked = new Map<NodeId, number>();
  private readonly job: StoreJob;
  /** What the log has said. It becomes `state` once it is stored, and the change waits for this member until then. */
  private known: SafetyState;
  /** The log must be on disk, and what was acknowledged before is not there yet: until then nobody hears that this member goes by `state`. */
  private isForcing = false;
  private since: Milliseconds;
  private nextAt: Milliseconds = 0;

  constructor({ core, safety }: Pick<EngineOptions, 'core' | 'safety'>, ports: SafetyPorts) {
    this.state = this.known = safety;
    this.job = new StoreJob('CHANGE_REFUSED: safety settings cannot change', ports);
    this.core = core;
    this.ports = ports;
    // A change that was under way has all its time again: whoever has adopted it may come back last.
    this.since = ports.clock.now();
  }

  /** A learner may be a voter at any moment. */
  private get others(): readonly NodeId[] {
    const { members, learners = [], self } = this.core;
    return [...members, ...learners].filter((member) => member !== self);
  }

  /** On the primary. Returns whom the change would have to wait for; empty: it has been proposed, or is in force. */
  ask(to: Safety): readonly NodeId[] {
    const { count, inForce: from } = this.state;
    const version = versionFor(from, to);
    const missing = this.others.filter(
      (member) =>
        !this.ports.peers.reaches(member) || !this.told.has(member) || this.ports.speaks(member) < version,
    );
    if (missing.length === 0 && !sameSafety(from, to))
      this.propose({ step: 'announce', count: count + 1, from, to });
    return missing;
  }

  onEntry(payload: Uint8Array): void {
    const entry = decodeSafetyEntry(unpacked(payload), this.known.inForce.durability);
    if (entry !== null) this.learn(applied(this.known, entry));
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const value = unpacked(bytes.subarray(1));
    const [view, heard, ...numbers] = Array.isArray(value) ? (value as unknown[]) : [];
    const theirs = decodeSafetyState(numbers, this.state.inForce.durability);
    if (theirs === null || !Number.isSafeInteger(view))
      return this.ports.log('warn', 'malformed mail', { from });
    this.told.set(from, { state: theirs, view: view as View });
    // Its log may have begun anew behind the entries that said so.
    if (isNewer(theirs, this.known)) this.learn(theirs);
    else if (heard !== true || isNewer(this.state, theirs)) this.tell(from);
  }

  onPeerUp(peer: NodeId): void {
    this.told.delete(peer);
    this.asked.delete(peer);
    this.tell(peer);
  }

  /** All members have said that they go by the same. */
  get isShared(): boolean {
    const { count, next } = this.state;
    return this.others.every((member) => {
      const said = this.told.get(member)?.state;
      return next === null && said?.count === count && said.next === null;
    });
  }

  /** `leads`: the view that this replica leads; null: none. `forced`: as PlaneProgress has it. */
  tick(now: Milliseconds, leads: View | null, forced: boolean): void {
    const { count, next } = this.state;
    // Mail may be lost.
    const isOver = next === null && now > this.since + bounds.safetyToldMs;
    if (now < this.nextAt) return;
    this.nextAt = now + bounds.safetyRetryMs;
    this.learn(this.known);
    if (this.isForcing && forced) this.logIsForced();
    if (count === 0 || isOver) return this.askSilent();
    this.tellAll();
    if (next === null || leads === null) return;
    // Whoever has gone on to another view may have voted by the old times. Of an earlier one it may lead, by itself.
    const all = this.others.every((member) => {
      const said = this.told.get(member);
      if (said?.state.count !== count || said.view !== leads) return false;
      // A member that restarts does not replay its log, so it can miss an announcement and accept another with that count.
      return said.state.next !== null && sameSafety(said.state.next, next);
    });
    if (all && !this.isForcing) this.propose({ step: 'adopt', count });
    else if (now > this.since + changeTimeoutMs(bounds.safetyChangeMs, this.ports.latency))
      this.propose({ step: 'keep', count });
  }

  /** Resolves when nothing is being stored. */
  idle(): Promise<void> {
    return this.job.idle();
  }

  /** One that runs an older release never answers. */
  private askSilent(): void {
    for (const peer of this.ports.peers.connected) {
      const times = this.asked.get(peer) ?? 0;
      if (this.told.has(peer) || times >= bounds.safetyAsks) continue;
      this.asked.set(peer, times + 1);
      this.tell(peer);
    }
  }

  private learn(state: SafetyState): void {
    this.known = state;
    if (state !== this.state)
      this.job.attempt(
        () => this.ports.keepSafety(state),
        () => this.become(state),
      );
  }

  private become(state: SafetyState): void {
    const { next, inForce } = state;
    this.ports.log('info', next === null ? 'safety settings are in force' : 'safety settings are to change', {
      ...(next ?? inForce),
    });
    const forced = forces(this.state);
    this.state = state;
    const now = this.ports.clock.now();
    const { heartbeatMs, leaseMs } = ledBy(state);
    this.ports.plane.setTimes(heartbeatMs, leaseMs);
    if (forces(state) !== forced) {
      this.ports.plane.setForce(!forced);
      this.isForcing = !forced;
    }
    this.ports.retimed();
    this.since = now;
    this.nextAt = 0;
    // In the order of the commands: whoever hears of it finds it done.
    this.tellAll();
  }

  private logIsForced(): void {
    this.job.attempt(
      () => this.ports.logIsForced(),
      () => {
        this.isForcing = false;
        // The others may have given up asking.
        this.since = this.ports.clock.now();
      },
    );
  }

  private tellAll(): void {
    for (const peer of this.ports.peers.connected) this.tell(peer);
  }

  private tell(peer: NodeId): void {
    if (this.isForcing) return;
    const body = pack([this.ports.view(), this.told.has(peer), ...encodeSafetyState(this.state)]);
    this.ports.plane.sendMail(peer, Uint8Array.of(mailTags.safety, ...body));
  }

  private propose(entry: SafetyEntry): void {
    this.ports.plane.propose(entryKinds.safety, pack(encodeSafetyEntry(entry)));
  }
}
