/**
 * Which cluster may serve a VM. Its repository has one owner, and a term that grows with each change of owner. A cluster
 * remembers what it has last learned of that in its record, so a replaced one stays so while the repository is away.
 */

/** As a repository has stored it. */
export interface Ownership {
  /** null: unknown, like the owner, since the repository's record is lost. */
  readonly id: string | null;
  readonly owner: string | null;
  readonly former: readonly string[];
  readonly term: number;
}

/** What a cluster knows of its repository. */
export interface Tenure {
  readonly target: string;
  /** Its id; null: the cluster has yet to read it. */
  readonly repository: string | null;
  readonly term: number;
  /** The cluster was promoted while the repository was unreachable. It takes it, unless another has since `term`. */
  readonly isClaimed?: true;
  /** The cluster that has taken the repository. */
  readonly successor?: string;
}

/** Returns `known` itself if the repository adds nothing. Another repository, or an older copy of it, proves nothing. */
export function tenureAfter(cluster: string, known: Tenure, { id, owner, former, term }: Ownership): Tenure {
  if (id === null || owner === null || (known.repository ?? id) !== id || term < known.term) return known;
  const found = { target: known.target, repository: id, term };
  if (owner === cluster) {
    const isSame = known.repository === id && known.term === term;
    return isSame && known.isClaimed !== true && known.successor === undefined ? known : found;
  }
  const isReplaced =
    known.isClaimed === true ? known.repository !== null && term > known.term : former.includes(cluster);
  return !isReplaced || (known.successor === owner && known.term === term)
    ? known
    : { ...found, successor: owner };
}

/** Whether the cluster may serve its VM, and store points. `found`: null if the repository does not answer. */
export function mayServe(cluster: string, known: Tenure | null, found: Ownership | null): boolean {
  return successorOf(cluster, known, found) === null;
}

/** The cluster that has replaced this one; null: none is known to have. */
export function successorOf(cluster: string, known: Tenure | null, found: Ownership | null): string | null {
  return (known && found ? tenureAfter(cluster, known, found) : known)?.successor ?? null;
}

/** Whether it ends only by the repository's answer, and not with the schedule. */
export function isUnsettled(tenure: Tenure | null): boolean {
  return tenure?.isClaimed === true || tenure?.successor !== undefined;
}
