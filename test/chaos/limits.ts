/** The bounds of a chaos run. They detect hangs on a busy machine with emulated CPUs; they are not speed targets. */
export const limits = {
  /** A connection that gets no response for this long counts as broken. */
  responseMs: 60_000,
  commandMs: 300_000,
  /** For a boot, or for the return of protection. */
  recoveryMs: 240_000,
  /** One attempt to reach a guest that may be rebooting. */
  probeMs: 20_000,
  /** A gray fault lasts up to this much longer once it is detected. */
  faultLingersMs: 5000,
  hogMs: 20_000,
  /** With its repairs, a shared cause lasts under half of `responseMs`: TCP's back-off can double an outage. */
  sharedCauseMs: [4000, 11_000],
  repairsApartMs: 4000,
  /** A host refuses leadership for 6 s after its last slow fsync, which may end 2 s after the repair. */
  slowDiskLingersMs: 9000,
  /** Longer than the guard lets an fsync take. */
  slowFsyncMs: 3000,
  /** So many starts of a daemon fail in a row, at most. */
  failedStartsMax: 3,
  /** One way. */
  slowLinkMs: 50,
  slowLinkRate: '20mbit',
  /** Commands begin this long, at most, after the last response: before or after `guard.silentMs` has passed. */
  silenceMs: 8000,
  /** A command is stopped or killed up to one of these times after it has taken the lock. */
  overlapAfterMs: [500, 3000, 10_000],
  /** It continues up to this long after the second one has begun. */
  overlapLastsMs: 15_000,
  pollMs: 100,
  retryMs: 500,
  outputBytes: 256 * 1024 * 1024,
} as const;
