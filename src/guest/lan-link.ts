/**
 * Decides whether this member's link to the VM's LAN works in both directions, from the beacons and ARP
 * requests of native/plane/port/lan_probe.h.
 *
 * The link is suspected if no peer's beacons arrive, or if every listening peer misses this member's beacons.
 * Unless two peers receive each other's beacons, the fault may just as well be theirs or the network's, so an
 * ARP reply from a neighbour clears the suspicion.
 *
 * Silence counts only while the taps are being read, and only on a LAN that has carried some member's probe
 * before.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { hasMember, maskOf } from './in-sync.js';

export interface LanPeer {
  readonly node: NodeId;
  /** When the peer's last beacon (a probe frame on the VM's LAN) arrived. */
  readonly beaconAt: Milliseconds;
  /** A bit mask of the members whose beacons the peer misses; null: it is not reading its taps. */
  readonly misses: number | null;
  /** The peer knows that the LAN has delivered a probe to some member, and so does not filter probes. */
  readonly proven: boolean;
}

export interface LanFacts {
  /** For how long the taps were read since the last call. */
  readonly listenedMs: Milliseconds;
  /** Reachable members that send beacons (probe frames) on the VM's LAN. */
  readonly peers: readonly LanPeer[];
  /** When a neighbour last replied to an ARP request; 0: none has. */
  readonly answeredAt: Milliseconds;
  /** Frames from clients are arriving, so missing beacons were dropped because of load. */
  readonly loaded: boolean;
  readonly leads: boolean;
}

export class LanLink {
  /** A bit mask of the members whose beacons (probe frames on the VM's LAN) do not arrive here. */
  misses = 0;
  suspected = false;
  isDown = false;
  /** No beacons arrive, but nothing shows that the fault is in this member's link and not in its peer's. */
  mayBePeers = false;
  /**
   * The LAN has delivered a beacon or an ARP reply to some member. Until then silence proves nothing, because
   * the LAN may filter the probes.
   */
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

    // If the peers reach each other, the fault is local. An ARP reply then does not clear the suspicion,
    // because it may come from another VM on this host.
    const isLocalFault = reachEachOther(listeners) && (beaconsCame || sendsNothing);
    const answered = answeredAt !== this.answeredAt && !isLocalFault;
    this.answeredAt = answeredAt;
    this.mayBePeers = !isLocalFault && silent.length === peers.length;
    this.unansweredMs = this.suspected && !answered ? this.unansweredMs + listenedMs : 0;
    // If both ends find a fault, the backup must report its own first. Otherwise the primary would hand over
    // to that backup.
    const limitMs = leads && !isLocalFault ? this.silentMs : this.silentMs / 2;
    this.isDown = this.proven && this.unansweredMs >= (this.isDown ? 1 : limitMs);
  }
}

function reachEachOther(listeners: readonly LanPeer[]): boolean {
  const all = maskOf(listeners.map(({ node }) => node));
  return listeners.length >= 2 && listeners.every(({ misses }) => (misses! & all) === 0);
}
