/**
 * Whether this member's link to the VM's LAN works in both directions, judged by the probe of native/plane/lan_probe.h.
 *
 * The link is in doubt if no peer's beacons arrive, or if every peer that listens misses this member's. With a single peer
 * that may as well be the peer's fault, so a neighbour's ARP reply clears the doubt. Silence counts only while the taps are read.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember, maskOf } from './in-sync.js';

export interface LanPeer {
  readonly node: NodeId;
  /** When its beacon came last. */
  readonly beaconAt: Milliseconds;
  /** As bits, the members whose beacons it misses; null: it has no guest to read its taps. */
  readonly misses: number | null;
}

export interface LanFacts {
  /** For how long the taps were read since the last call. */
  readonly listenedMs: Milliseconds;
  /** Reachable members that send beacons. */
  readonly peers: readonly LanPeer[];
  readonly answeredAt: Milliseconds;
  /** Clients' frames arrive, so beacons that do not were dropped for load. */
  readonly loaded: boolean;
}

export class LanLink {
  /** As bits: the members whose beacons are missing. */
  misses = 0;
  inDoubt = false;
  private readonly self: NodeId;
  private readonly silentMs: Milliseconds;
  private silences = new Map<NodeId, { readonly beaconAt: Milliseconds; readonly ms: Milliseconds }>();
  private answeredAt: Milliseconds = 0;
  private unansweredMs: Milliseconds = 0;

  constructor(self: NodeId, silentMs: Milliseconds) {
    this.self = self;
    this.silentMs = silentMs;
  }

  get isDown(): boolean {
    return this.unansweredMs >= this.silentMs / 2;
  }

  step({ listenedMs, peers, answeredAt, loaded }: LanFacts): void {
    this.silences = new Map(
      peers.map(({ node, beaconAt }) => {
        const before = this.silences.get(node);
        return [node, { beaconAt, ms: before?.beaconAt === beaconAt ? before.ms + listenedMs : 0 }];
      }),
    );
    const silent = peers.filter(({ node }) => this.silences.get(node)!.ms >= this.silentMs);
    this.misses = maskOf(silent.map(({ node }) => node));

    const listeners = peers.filter(({ misses }) => misses !== null);
    const deaf = peers.length > 0 && silent.length === peers.length && !loaded;
    const unheard = listeners.length > 0 && listeners.every(({ misses }) => hasMember(misses!, this.self));
    this.inDoubt = deaf || unheard;

    const answered = answeredAt !== this.answeredAt;
    this.answeredAt = answeredAt;
    this.unansweredMs = this.inDoubt && !answered ? this.unansweredMs + listenedMs : 0;
  }
}
