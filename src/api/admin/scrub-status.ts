/** What a server reports of the checks of its disks. */

/** Pages of 4096 bytes, and the first of them. */
export interface DiskPages {
  readonly pages: number;
  readonly first: readonly { readonly disk: string; readonly byte: number }[];
}

/** The pages in which a backup's disks differed from the primary's, although no guest had written them. */
export interface DiskCheckResult extends DiskPages {
  readonly source: string;
  readonly target: string;
  readonly durationMs: number;
}

export interface ScrubPassStatus {
  readonly number: number;
  /** An operator waits for it, so it reads at full speed. */
  readonly requested: boolean;
  readonly ended: boolean;
  readonly percent: number;
  /** Their `source` is the primary that began the pass. */
  readonly results: readonly DiskCheckResult[];
  /** The members that were damaged, and are repaired. */
  readonly damaged: readonly string[];
  /** The members that still differ from the `source`. */
  readonly open: readonly string[];
  /** Damage of which no member has a good copy. */
  readonly lost: DiskPages;
}

export interface ScrubStatus {
  /** When the last pass over all servers ended; null: none has. */
  readonly completedAt: string | null;
  readonly overdue: boolean;
  /** On the primary: the servers that a pass is waiting for. */
  readonly waitsFor: readonly string[];
  /** What a background pass has found damaged on all of them, until `falcon verify --disks` has reported it. */
  readonly lost: DiskPages;
  /** The running pass, or else the last; null: none has begun. */
  readonly pass: ScrubPassStatus | null;
}

/** Whether an operator has to look at it. */
export function hasScrubProblem(scrub: ScrubStatus | undefined): boolean {
  return scrub !== undefined && (scrub.overdue || scrub.lost.pages > 0);
}
