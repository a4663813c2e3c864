/**
 * The beacon: a process that shows a replica's guest to the peers that its daemon does not reach, so that they
 * do not boot the VM while that guest exists (src/guest/shown-guests.ts).
 *
 * It is a separate process because it must work while the daemon is stopped, has crashed or hangs. It gets all
 * that it needs from the daemon, and uses no storage. It outlives the daemon only beside a guest that the next
 * daemon can adopt, and ends with that guest, or when the beacon of the next daemon takes its place.
 *
 * Its one argument is the replica's directory, by which that beacon recognises it.
 */
import { createInterface } from 'node:readline';

import { sendGuestSignal } from '../../adapters/control/guest-signal.js';
import { endBeacons } from '../../api/host/beacon-process.js';
import { bounds } from '../../lib/bounds.js';
import { findQemu } from '../../lib/guest-processes.js';
import { hasEnded, type ProcessId } from '../../lib/process-identity.js';
import type { Instruction } from './instruction.js';

/** The daemon counts as hung after this many intervals without an instruction. */
const missedMax = 2;

class GuestShow {
  private instruction: Instruction | null = null;
  private qemu: ProcessId | null = null;
  /** Intervals since the last instruction. */
  private missed = 0;
  /** The destinations to which a signal is under way. */
  private readonly dialled = new Set<string>();

  /** Whether a guest exists that could be adopted. */
  get hasMarkedGuest(): boolean {
    return this.instruction?.guest?.signal.mark != null && this.hasQemu;
  }

  instruct(instruction: Instruction): void {
    const { guest } = instruction;
    if (this.instruction === null) void endBeacons(process.argv[2]!);
    if (guest !== null && guest.pid !== this.qemu?.pid)
      this.qemu = findQemu(guest.identity).find(({ pid }) => pid === guest.pid) ?? null;
    this.instruction = instruction;
    this.missed = 0;
  }

  tick(): void {
    if (this.instruction?.guest == null) return;
    const { cluster, secret, guest, destinations } = this.instruction;
    const isDaemonSilent = ++this.missed > missedMax;
    const due = destinations.filter(({ isReached }) => isDaemonSilent || !isReached);
    if (due.length === 0 || !this.hasQemu) return;
    const key = { cluster, secret: Buffer.from(secret, 'base64') };
    for (const destination of due) {
      const name = `${destination.from} ${destination.to} ${destination.port}`;
      if (this.dialled.has(name)) continue;
      this.dialled.add(name);
      void sendGuestSignal(destination, key, guest.signal).finally(() => this.dialled.delete(name));
    }
  }

  private get hasQemu(): boolean {
    return this.qemu !== null && !hasEnded(this.qemu);
  }
}

// By default it would open a debugger's port.
process.on('SIGUSR1', () => undefined);
const show = new GuestShow();
setInterval(() => show.tick(), bounds.beaconMs);
for await (const line of createInterface({ input: process.stdin }))
  show.instruct(JSON.parse(line) as Instruction);

// The daemon has ended.
const exitWithGuest = (): void => (show.hasMarkedGuest ? undefined : process.exit());
exitWithGuest();
setInterval(exitWithGuest, bounds.orphanLookMs);
