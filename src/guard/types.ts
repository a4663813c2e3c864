/** What is noticed of hosts, guests and services, and what is decided because of it. */

/** What has failed: the service inside one guest, the guest, or the host under it. */
export const scopes = ['service', 'guest', 'host'] as const;
export type Scope = (typeof scopes)[number];

/** corrected: nothing is lost yet. recoverable: it is worse than elsewhere, and works. fatal: what the guest does is not to be trusted. */
export const severities = ['corrected', 'recoverable', 'fatal'] as const;
export type Severity = (typeof severities)[number];

export interface Observation {
  /**
   * The reporter: `kernel log`, `kernel trace`, `log disk`, `link`, `QEMU`, `probe`, `replies`, or a program
   * of the operator's.
   */
  readonly source: string;
  readonly scope: Scope;
  readonly severity: Severity;
  readonly detail: string;
  /** Of the host: `count` errors of a hardware part, which other channels may report too. */
  readonly errors?: { readonly part: string; readonly channel: string; readonly count: number };
  /** Of the host: recorded, and never acted on. */
  readonly advisory?: boolean;
}

/**
 * The guard's decisions:
 * - `note`: no action.
 * - `leave`: another member becomes the primary.
 * - `freeze`: the guest is paused permanently, and another one continues.
 * - `heal`: the guest is resynced.
 * - `boot`: all guests reboot.
 * - `mend`: the host counts as healthy again.
 */
export type Decision = 'note' | 'leave' | 'freeze' | 'heal' | 'boot' | 'mend';
