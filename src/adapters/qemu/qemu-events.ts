/** Translates QEMU's events into the callbacks of a guest. */
import type { GuestCallbacks } from '../../ports/guest.js';

/** Events that the runner has to follow up. */
export interface StopHandlers {
  /** The vCPUs have stopped. The event has no reason. */
  onStop(): void;
  /** They stop for a disk error. */
  onDiskStop(): void;
}

export const handledEvents = [
  'SHUTDOWN',
  'GUEST_PANICKED',
  'WATCHDOG',
  'FALCON_MEMORY_ERROR',
  'BLOCK_IO_ERROR',
  'STOP',
  'SUSPEND',
] as const;

export function dispatchEvent(name: string, data: unknown, to: GuestCallbacks, runner: StopHandlers): void {
  const { action, reason, 'node-name': node } = (data ?? {}) as Readonly<Record<string, unknown>>;
  switch (name as (typeof handledEvents)[number]) {
    case 'SHUTDOWN':
      // With -no-reboot a reset is a shutdown too. After a signal or `quit` QEMU exits, which is a crash.
      if (reason === 'guest-reset' || reason === 'host-qmp-system-reset') to.onHalt?.('reset');
      if (reason === 'guest-shutdown') to.onHalt?.('poweroff');
      return;
    case 'GUEST_PANICKED':
      return to.onPanic?.("the guest's kernel has panicked");
    case 'WATCHDOG':
      return to.onPanic?.("the guest's watchdog has expired");
    case 'FALCON_MEMORY_ERROR':
      return to.onMemoryError?.("the host's memory has failed in a page of the guest");
    case 'BLOCK_IO_ERROR':
      if (action !== 'stop') return;
      to.onDiskError?.(`${String(node)}: ${String(reason)}`);
      return runner.onDiskStop();
    case 'STOP':
    case 'SUSPEND':
      return runner.onStop();
  }
}
