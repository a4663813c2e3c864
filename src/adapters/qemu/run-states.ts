/** What falcond does in each run state of QEMU. 7.2 and 10.0 have the same ones. */

export interface Handling {
  /**
   * `none`: the guest runs, or the caller that paused it resumes it. `event`: the event that precedes the
   * state has notified the engine (qemu-events.ts). `wake`: the guest is woken. `lose`: the guest cannot
   * continue, and is reported as crashed unless it is frozen.
   */
  readonly action: 'none' | 'event' | 'wake' | 'lose';
  /** The guest is paused, and `cont` resumes it. In any other state a resync's pause fails, and is retried. */
  readonly isPaused: boolean;
  /** The guest has ended, and only a boot leaves this state. */
  readonly isFinal?: true;
}

/** Caused through QEMU's second monitor, by a debugger or by `falcon unprotect`. */
const external: Handling = { action: 'none', isPaused: false };

export const runStates = {
  running: { action: 'none', isPaused: false },
  prelaunch: { action: 'none', isPaused: true },
  paused: { action: 'none', isPaused: true },
  // incoming.ts waits for the guest.
  inmigrate: { action: 'none', isPaused: false },
  'io-error': { action: 'event', isPaused: true },
  shutdown: { action: 'event', isPaused: false, isFinal: true },
  'guest-panicked': { action: 'event', isPaused: false, isFinal: true },
  watchdog: { action: 'event', isPaused: false, isFinal: true },
  // Our QEMU wakes a guest as it suspends. One may still arrive suspended.
  suspended: { action: 'wake', isPaused: false },
  'internal-error': { action: 'lose', isPaused: false, isFinal: true },
  'finish-migrate': external,
  postmigrate: external,
  debug: external,
  'save-vm': external,
  'restore-vm': external,
  colo: external,
} as const satisfies Record<string, Handling>;

/** `answer`: of query-status or query-falcon. An unknown state never costs the guest. */
export function handlingOf(answer: unknown): Handling {
  const { status } = answer as { readonly status?: unknown };
  const isKnown = typeof status === 'string' && Object.hasOwn(runStates, status);
  return isKnown ? runStates[status as keyof typeof runStates] : external;
}
