/** Where the replicas of one host announce their failovers and resyncs to each other (src/backups/host-turn.ts). */

export const ticketKinds = ['failover', 'send', 'receive'] as const;

/** One VM's request to run a failover or a resync on this host. */
export interface Ticket {
  readonly kind: (typeof ticketKinds)[number];
  /** How many backups of the VM are in sync. */
  readonly backups: number;
  /** false: the request still waits for its turn. */
  readonly running: boolean;
  /** When it began to wait or to run, in ms on the clock that all processes of the host share. */
  readonly since: number;
}

export interface TurnBoard {
  /** Replaces this replica's ticket; null withdraws it. It expires unless it is posted again within `bounds.ticketLifeMs`. */
  post(ticket: Ticket | null, now: number): void;
  /** The valid tickets of other VMs. */
  others(now: number): readonly Ticket[];
}
