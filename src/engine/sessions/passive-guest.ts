/**
 * Activates this replica's passive guest. Activation is always safe, and needs no other member: the guest
 * resumes from its last checkpoint, which covers all output that relied on it.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { SessionPorts } from './session-context.js';

type PassivePorts = Pick<SessionPorts, 'keeper' | 'queue' | 'now' | 'log'>;

export class PassiveGuest {
  private readonly stateFile: string;
  private readonly ports: PassivePorts;
  /** When the primary paused its guest for the resync that made this guest passive. */
  private joinedAt: Milliseconds = 0;
  private queued = false;

  constructor(stateFile: string, ports: PassivePorts) {
    this.stateFile = stateFile;
    this.ports = ports;
  }

  /** Whether an activation is queued or running. No session may begin meanwhile. */
  get activating(): boolean {
    return this.queued;
  }

  joined(at: Milliseconds): void {
    this.joinedAt = at;
  }

  /** Must be called only while no resync is replacing the local guest. */
  activate(why: string): void {
    if (this.queued || !this.isPassive()) return;
    this.queued = true;
    this.ports.queue.enqueue((guest) => this.load(guest, why).finally(() => (this.queued = false)));
  }

  /** The guest may be dropped during any `await`, so each step checks that it is still passive. */
  private async load(guest: GuestRunner, why: string): Promise<void> {
    const { keeper, queue } = this.ports;
    const began = this.ports.now();
    try {
      if (!this.isPassive()) return;
      const { op, at } = await queue.stream.saveDevices();
      if (at !== null && this.isPassive()) await guest.loadState(this.stateFile);
      if (!this.isPassive()) return;
      await queue.stream.activate();
      if (!this.isPassive()) return;
      await guest.resume(this.ports.now() - (at ?? this.joinedAt) + bounds.guestClockAheadMs);
      keeper.send({ type: 'activated', op });
      this.ports.log('info', 'the passive guest is activated', {
        why,
        op,
        ms: Math.round(this.ports.now() - began),
      });
    } catch (error) {
      const reason = `GUEST_STATE_INVALID the checkpoint cannot be activated: ${messageOf(error)}`;
      if (this.isPassive()) keeper.send({ type: 'crashed', reason });
    }
  }

  private isPassive(): boolean {
    return this.ports.keeper.has('passive');
  }
}
