/**
 * What checks have found about the members' disks. A difference stays in the cluster record, and so in the verdict,
 * until later checks or full resyncs have shown all servers' disks to be equal.
 */
import type { NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import type { Verdict } from './verdict.js';

export interface DiskDifferences {
  /** A check has found that the members' disks differ, and they have not all been found or made equal since. */
  readonly disksDiffer?: boolean;
  /**
   * With `disksDiffer`, a number for each member id. Members with the same number are not known to differ.
   * Absent: all may differ.
   */
  readonly diskGroups?: readonly number[];
}

export const noDifferences = { disksDiffer: false, diskGroups: [] } as const;

/** The disks of `target` were found to differ from those of `source`, or were found or made equal to them. */
export function afterComparison(
  known: DiskDifferences,
  { source, target, equal }: { readonly source: NodeId; readonly target: NodeId; readonly equal: boolean },
  servers: readonly NodeId[],
): Required<DiskDifferences> {
  const diskGroups = groupsOf(known);
  if (equal) diskGroups[target] = diskGroups[source]!;
  else if (diskGroups[target] === diskGroups[source]) diskGroups[target] = Math.max(...diskGroups) + 1;
  const disksDiffer = servers.some((node) => diskGroups[node] !== diskGroups[source]);
  return disksDiffer ? { disksDiffer, diskGroups } : noDifferences;
}

/**
 * A failover may choose any in-sync backup, and nobody knows which disks are right. So while any differ, the VM
 * tolerates no failure.
 */
export function withDiskDifferences(
  verdict: Verdict<NodeId>,
  primary: NodeId,
  servers: readonly NodeId[],
  known: DiskDifferences = noDifferences,
): Verdict<NodeId> {
  if (known.disksDiffer !== true || servers.length < 2) return verdict;
  const groups = groupsOf(known);
  const backups = servers.filter((node) => node !== primary);
  const differing = backups.filter((node) => groups[node] !== groups[primary]);
  // If the member that differed has left, another may have been synced from it.
  return { ...verdict, tolerated: 0, disksDiffer: differing.length > 0 ? differing : backups };
}

/** Whether a check has shown that the disks of these two members differ. 0.3.0 has not recorded between whom. */
export function areKnownToDiffer(
  one: NodeId,
  other: NodeId,
  known: DiskDifferences = noDifferences,
): boolean {
  const { disksDiffer = false, diskGroups = [] } = known;
  return disksDiffer && diskGroups[one] !== diskGroups[other];
}

function groupsOf({ disksDiffer = false, diskGroups = [] }: DiskDifferences): number[] {
  return Array.from({ length: bounds.nodesMax }, (_unused, node) =>
    disksDiffer ? (diskGroups[node] ?? node) : 0,
  );
}
