/** Shows the operator what a slow request about one member waits for. */
import { memberIn, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { onExit } from '../../lib/on-exit.js';
import type { ProgressOutput, StepStatus } from '../../lib/step-status.js';
import { faultsText } from './survival.js';

export interface MemberWait {
  readonly primary: string;
  readonly node: string;
  /** Such as `resyncing h2`. */
  readonly step: string;
}

/** `status`: the primary's; null: it has not answered. */
export function memberWaitStatus(
  { primary, node, step }: MemberWait,
  status: ReplicaStatus | null,
): StepStatus {
  if (status === null) return `${step}: waiting for ${primary}, which does not answer`;
  const { active } = status.sync;
  const progress = active?.progress ?? null;
  if (active?.peer === node) return progress === null ? step : { ...progress, step };
  const verdict = verdictOf(status);
  if (verdict.outage !== null) return `${step}: waiting for the VM to run (${verdict.outage})`;
  const fault = faultsText([memberIn(verdict, node)]);
  if (fault !== '') return `${step}: ${fault}`;
  return active === null ? step : `${step}: a resync of ${active.peer} is running`;
}

/** Reports until `work` ends. A quick request shows nothing. */
export async function awaitMember<T>(
  place: OpenCluster,
  wait: MemberWait,
  output: ProgressOutput,
  work: Promise<T>,
): Promise<T> {
  const progress = new Progress(output);
  let ended = false;
  const report = async (): Promise<void> => {
    const status = await statusOf(place, wait.primary).catch(() => null);
    if (!ended) progress.report(memberWaitStatus(wait, status));
  };
  // The member may have been removed meanwhile. The request reports that itself.
  using _timer = setInterval(() => void report().catch(() => undefined), bounds.statusWatchMs);
  using _ = onExit(() => (ended = true));
  return await work;
}
