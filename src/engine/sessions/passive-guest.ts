/**
 * Activates this replica's passive guest. Activation is always safe, and needs no other member: the guest
 * resumes from its last checkpoint, which covers all output that relied on it.
 */
import type { Milliseconds } from '../../consensus/types.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, messageOf } from '../../lib/errors.js';
import type { GuestRunner } from '../../ports/guest.js';
import { lapseRetries } from '../vm/guest-keeper.js';
import type { SessionPorts } from './session-context.js';

type PassivePorts = Pick<SessionPorts, 'keeper' | 'queue' | 'now' | 'log'>;

export class PassiveGuest {
  private readonly stateFile: string;
  private readonly ports: PassivePorts;
  /** When the primary paused its guest for the resync that made this guest passive. */
  private joinedAt: Milliseconds = 0;
  private queued = false;
  private retryAt: Milliseconds = -Infinity;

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

  /** Must be called only while no resync is replacing the local guest. A failed activation is repeated. */
  activate(why: string): void {
    if (this.queued || !this.isPassive() || this.ports.now() < this.retryAt) return;
    this.queued = true;
    this.ports.queue.enqueue((guest) =>
      this.load(guest, why)
        .catch((error: unknown) => this.postpone(error))
        .finally(() => (this.queued = false)),
    );
  }

  /** The guest may be dropped during any `await`, so each step checks that it is still passive. */
  private async load(guest: GuestRunner, why: string): Promise<void> {
    const { keeper, queue } = this.ports;
    const began = this.ports.now();
    if (!this.isPassive()) return;
    const { isRepaired } = keeper;
    const { op, at } = await queue.stream.saveDevices();
    const loads = at !== null && this.isPassive();
    const refusal = loads ? await refusalOfLoad(guest, this.stateFile, isRepaired) : null;
    if (!this.isPassive()) return;
    if (refusal !== null)
      return keeper.end({
        cause: 'dead',
        detail: `GUEST_STATE_INVALID the checkpoint cannot be activated: ${refusal}`,
      });
    await queue.stream.activate();
    if (!this.isPassive()) return;
    keeper.set('resume-failed', false);
    // A guest whose repair has brought no checkpoint continues with its own clock.
    const capturedAt = at ?? (isRepaired ? null : this.joinedAt);
    await guest
      .resume(capturedAt === null ? undefined : this.ports.now() - capturedAt + bounds.guestClockAheadMs)
      .catch((error: unknown) => {
        this.ports.log('warn', `the activated guest does not resume: ${messageOf(error)}`);
        keeper.resumeFailed();
      });
    if (!this.isPassive()) return;
    keeper.send({ type: 'activated', op });
    this.ports.log(isRepaired ? 'debug' : 'info', 'the passive guest is activated', {
      why,
      op,
      ms: Math.round(this.ports.now() - began),
    });
  }

  private postpone(error: unknown): void {
    const { keeper, log, now } = this.ports;
    if (!this.isPassive()) return;
    log('warn', `the passive guest is kept, and its activation is retried: ${messageOf(error)}`);
    this.retryAt = now() + bounds.diskRetryMs;
    keeper.send({
      type: 'condition',
      condition: 'resume-failed',
      until: now() + lapseRetries * bounds.diskRetryMs,
    });
  }

  private isPassive(): boolean {
    return this.ports.keeper.has('passive');
  }
}

/**
 * Returns why QEMU finds the device state invalid; null: it is loaded. Any other failure rejects. `hasRun`:
 * the NIC rings hold frames of the guest that the checkpoint replaces.
 */
async function refusalOfLoad(guest: GuestRunner, stateFile: string, hasRun: boolean): Promise<string | null> {
  try {
    await Promise.all([hasRun ? guest.restartRings() : null, guest.loadState(stateFile)]);
    return null;
  } catch (error) {
    if (asFalconError(error).code === 'GUEST_STATE_INVALID') return messageOf(error);
    throw error;
  }
}
