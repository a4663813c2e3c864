/**
 * Whether this member's link to the VM's LAN works in both directions, judged by the probe of native/plane/port/lan_probe.h.
 *
 * The link is in doubt if no peer's beacons arrive, or if every peer that listens misses this member's. Unless two peers
 * hear each other, that may as well be theirs or the network's fault, so a neighbour's ARP reply clears the doubt.
 * Silence counts only while the taps are read, and only on a LAN that has carried a probe of some member before.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember, maskOf } from './in-sync.js';

export interface LanPeer {
  readonly node: NodeId;
  /** When its beacon came last. */
  readonly beaconAt: Milliseconds;
  /** As bits, the members whose beacons it misses; null: it does not read its taps. */
  readonly misses: number | null;
  /** As `LanLink.proven`. */
  readonly proven: boolean;
}

export interface LanFacts {
  /** For how long the taps were read since the last call. */
  readonly listenedMs: Milliseconds;
  /** Reachable members that send beacons. */
  readonly peers: readonly LanPeer[];
  readonly answeredAt: Milliseconds;
  /** Clients' frames arrive, so beacons that do not were dropped for load. */
  readonly loaded: boolean;
  readonly leads: boolean;
}

export class LanLink {
  /** As bits: the members whose beacons are missing. */
  misses = 0;
  suspected = false;
  isDown = false;
  /** Nothing shows that the link is at fault here, and not at its only peer. */
  mayBePeers = false;
  /** The LAN has carried a beacon or an ARP reply to some member. One that filters them tells nothing by silence. */
  proven = false;
  private readonly self: NodeId;
  private readonly silentMs: Milliseconds;
  private silences = new Map<NodeId, { readonly beaconAt: Milliseconds; readonly ms: Milliseconds }>();
  private answeredAt: Milliseconds = 0;
  private unansweredMs: Milliseconds = 0;

  constructor(self: NodeId, silentMs: Milliseconds) {
    this.self = self;
    this.silentMs = silentMs;
  }

  step({ listenedMs, peers, answeredAt, loaded, leads }: LanFacts): void {
    this.silences = new Map(
      peers.map(({ node, beaconAt }) => {
        const before = this.silences.get(node);
        return [node, { beaconAt, ms: before?.beaconAt === beaconAt ? before.ms + listenedMs : 0 }];
      }),
    );
    const silent = peers.filter(({ node }) => this.silences.get(node)!.ms >= this.silentMs);
    this.misses = maskOf(silent.map(({ node }) => node));

    const listeners = peers.filter(({ misses }) => misses !== null);
    const receivesNothing = peers.length > 0 && silent.length === peers.length && !loaded;
    const sendsNothing =
      listeners.length > 0 && listeners.every(({ misses }) => hasMember(misses!, this.self));
    this.suspected = receivesNothing || sendsNothing;

    const beaconsCame = peers.some(({ beaconAt }) => beaconAt > 0);
    this.proven ||= beaconsCame || answeredAt > 0 || peers.some(({ proven }) => proven);

    // The neighbour that replies may be another VM of this host.
    const alone = reachEachOther(listeners) && (beaconsCame || sendsNothing);
    const answered = answeredAt !== this.answeredAt && !alone;
    this.answeredAt = answeredAt;
    this.mayBePeers = !alone && silent.length === peers.length;
    this.unansweredMs = this.suspected && !answered ? this.unansweredMs + listenedMs : 0;
    // Where both ends find a fault, the backup's must be known first, or the primary would hand over to it.
    const limitMs = leads && !alone ? this.silentMs : this.silentMs / 2;
    this.isDown = this.proven && this.unansweredMs >= (this.isDown ? 1 : limitMs);
  }
}

function reachEachOther(listeners: readonly LanPeer[]): boolean {
  const all = maskOf(listeners.map(({ node }) => node));
  return listeners.length >= 2 && listeners.every(({ misses }) => (misses! & all) === 0);
}
