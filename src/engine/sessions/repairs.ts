/**
 * Decides whether an active backup may be repaired without a session (native/plane/repair/repairs.h), and
 * pauses its guest for that. The guest is then passive, and is activated like any other.
 */
import type { NodeId } from '../../consensus/types.js';
import { messageOf } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { RepairEvent } from '../../ports/stream.js';
import type { Op } from '../../wire/viewstamp.js';
import type { SessionPorts } from './session-context.js';

export interface RepairPorts extends Pick<SessionPorts, 'plane' | 'keeper' | 'queue' | 'log'> {
  readonly disks: Pick<NonNullable<SessionPorts['disks']>, 'content'> | null;
  /** What the two sides of a resync must have in common. */
  machine(): string | null;
  /** Whether a session with the peer runs, or the machine is about to change. */
  isBusyWith(peer: NodeId): boolean;
  /** Whether the local guest may replace the peer's: it is not suspected, and the peer is not spared. */
  mayOverwrite(peer: NodeId): boolean;
  /** Whether a resync has just failed to write to the disks. */
  isStalled(): boolean;
}

export class Repairs {
  private readonly ports: RepairPorts;
  /** The machine at each peer's last resync. No offer precedes a repair, so none may follow a change. */
  private readonly machines = new Map<NodeId, string | null>();
  private pausing = false;
  private over = false;
  private count = 0;

  constructor(ports: RepairPorts) {
    this.ports = ports;
  }

  /** Whether the local guest is being paused for a repair. No session may begin meanwhile. */
  get isPausing(): boolean {
    return this.pausing;
  }

  /** Whether the local guest has had all checkpoints of its repair, and waits for its activation. */
  get isOver(): boolean {
    return this.over && this.ports.keeper.isRepaired;
  }

  /** How often the local guest has been paused for a repair. */
  get begun(): number {
    return this.count;
  }

  /** Called on both sides of a resync, at its checkpoint. */
  synced(peer: NodeId): void {
    this.machines.set(peer, this.ports.machine());
  }

  /** Returns the op of the resync from which this primary may repair the peer; 0: it may not. */
  grantTo(peer: NodeId): Op {
    return this.ports.mayOverwrite(peer) ? this.baseWith(peer) : 0;
  }

  private baseWith(peer: NodeId): Op {
    const { plane, queue } = this.ports;
    const base = queue.bases.get(peer) ?? 0;
    if (base === 0 || this.ports.isBusyWith(peer)) return 0;
    if (!plane.progress().stream.supported) return 0;
    return this.machines.get(peer) === this.ports.machine() ? base : 0;
  }

  onEvent(event: RepairEvent): void {
    const { queue, log } = this.ports;
    switch (event.type) {
      case 'repair-asked':
        this.pausing = true;
        return queue.enqueue((guest) =>
          this.begin(guest, event.peer, event.since).finally(() => (this.pausing = false)),
        );
      case 'repair-over':
        this.over = true;
        return;
      case 'repair-failed':
        return log('debug', 'a repair is left to a resync', { peer: event.peer, why: event.why });
    }
  }

  private mayBegin(peer: NodeId, since: Op): boolean {
    const { keeper, queue, disks } = this.ports;
    // `falcon backup` reads a reserved member's disks through QEMU, which would miss the repair's writes.
    const obstacles = ['passive', 'reserved', 'stale', 'disk-stalled', 'resume-failed'] as const;
    if (!keeper.runs || keeper.mark !== null || obstacles.some((one) => keeper.has(one))) return false;
    const hasDisks = (disks?.content ?? 'whole') === 'whole' && !this.ports.isStalled();
    return hasDisks && queue.tracking && this.baseWith(peer) === since;
  }

  private async begin(guest: GuestRunner, peer: NodeId, since: Op): Promise<void> {
    const { plane, keeper, queue, log } = this.ports;
    if (!this.mayBegin(peer, since)) return plane.repairRefuse();
    // The commands are issued together, since the guest executes them in order.
    const steps = await Promise.allSettled([guest.pause(), queue.collect(guest, 0)]);
    if (steps.some(({ status }) => status === 'rejected') || !this.mayBegin(peer, since)) {
      plane.repairRefuse();
    } else {
      this.over = false;
      this.count++;
      // Before the command, because the first checkpoint may follow at once.
      keeper.send({ type: 'repair-begins' });
      try {
        return await queue.stream.acceptRepair();
      } catch (error) {
        log('debug', `a repair is refused: ${messageOf(error)}`);
        if (keeper.isRepaired) keeper.send({ type: 'activated', op: since });
      }
    }
    if (keeper.runs) await queue.resume(guest);
  }
}
