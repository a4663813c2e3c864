/** What the parts of the scrub need of their replica. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';
import type { DiskPlace } from '../../lib/disks.js';
import { inEngine } from '../../lib/side-job.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { ScrubFiles } from '../../ports/scrub-files.js';

export interface ScrubEvent {
  readonly detail: string;
  readonly reason: string;
  readonly isDamage: boolean;
}

export interface ScrubPorts {
  readonly self: NodeId;
  readonly engine: ReplicaEngine;
  readonly plane: Pick<DataPlane, 'sendMail' | 'progress'>;
  readonly files: ScrubFiles;
  readonly disks: () => readonly DiskPlace[];
  readonly nameOf: (node: NodeId) => string;
  /** The data plane's clock. */
  readonly now: () => Milliseconds;
  /** In ms since 1970. */
  readonly date: () => number;
  readonly sleep: (ms: Milliseconds) => Promise<void>;
  readonly report: (event: ScrubEvent) => void;
  readonly warn: (text: string) => void;
}

/** Ends a step that cannot be finished now. The step is repeated later, perhaps by another primary. */
export class Interrupted extends Error {}

/** The disk that has an extent, and the extent's number within it. */
export function locate(
  disks: readonly DiskPlace[],
  sizes: readonly number[],
  extent: number,
): { readonly disk: DiskPlace; readonly at: number; readonly left: number } {
  let at = extent;
  for (const [index, size] of sizes.entries()) {
    const disk = disks[index];
    if (disk !== undefined && at < size) return { disk, at, left: size - at };
    at -= size;
  }
  throw new Interrupted('the disks have changed');
}

/** Waits for the engine, which may not answer for as long as a member is away. `check` throws to end the wait. */
export async function whileChecked<T>(
  { sleep }: ScrubPorts,
  check: () => void,
  work: () => Promise<T>,
): Promise<T> {
  const answer = inEngine(work).then((result) => ({ result }));
  for (;;) {
    const first = await Promise.race([answer, sleep(bounds.scrubRepeatMs)]);
    if (first !== undefined) return first.result;
    check();
  }
}
