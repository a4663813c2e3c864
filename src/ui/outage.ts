/** What has become of a VM that does not serve: whether its memory is kept, and whether it will continue by itself. */
import type { ReplicaStatus, StatusRow } from '../api/admin/status.js';
import { majorityOf } from '../guest/protection.js';
import { isRunning, type Verdict } from '../guest/verdict.js';
import { answered } from '../operations/replicas.js';
import type { OutageView } from './schemas.js';

type Fate = Pick<OutageView, 'memory' | 'resumes'>;

const fates: Readonly<Record<NonNullable<Verdict<string>['outage']>, Fate>> = {
  stopped: { memory: 'lost', resumes: 'never' },
  booting: { memory: 'lost', resumes: 'soon' },
  failover: { memory: 'kept', resumes: 'soon' },
  waiting: { memory: 'unknown', resumes: 'after-repair' },
  held: { memory: 'kept', resumes: 'after-repair' },
  stalled: { memory: 'kept', resumes: 'after-repair' },
  blocked: { memory: 'kept', resumes: 'after-repair' },
  disconnected: { memory: 'kept', resumes: 'after-repair' },
};

/** null: it serves. */
export function outageUnder(primary: string, verdict: Verdict<string>): OutageView | null {
  const { outage: cause, members, isolation } = verdict;
  if (cause === null) return null;
  if (isolation?.replacedBy != null) {
    const [memory, keptOn] = isRunning(verdict) ? (['kept', [primary]] as const) : (['lost', []] as const);
    return { cause: 'replaced', memory, keptOn: [...keptOn], resumes: 'never', mayServeElsewhere: false };
  }
  // A newer release may report a cause that this one does not know.
  const fate = (fates[cause] as Fate | undefined) ?? fates.waiting;
  const inSync = members.filter(({ standing }) => standing === 'in-sync').map(({ node }) => node);
  const holders = cause === 'failover' ? inSync : [primary];
  return { cause, ...fate, keptOn: fate.memory === 'kept' ? holders : [], mayServeElsewhere: false };
}

/** `orphans`: the members whose guests have outlived their daemons. */
export function outageWithoutPrimary(
  rows: readonly StatusRow[],
  orphans: readonly string[],
  isStopped: boolean,
): OutageView {
  const replicas = answered(rows);
  const unasked = rows.filter((row) => 'error' in row && row.error.code !== 'DAEMON_UNREACHABLE');
  const named = (holds: (replica: ReplicaStatus) => boolean): string[] =>
    replicas.filter(holds).map(({ node }) => node);
  const newest = named(({ guest }) => guest.newest === true);
  // Without a primary, nobody can confirm that these have all that clients have seen.
  const others = [...named(hasWholeGuest), ...orphans].sort();
  const memory =
    newest.length > 0 ? 'kept' : others.length > 0 ? 'replicated' : unasked.length > 0 ? 'unknown' : 'lost';
  const canElect = replicas.length + unasked.length >= majorityOf(rows.length);
  return {
    cause: isStopped ? 'stopped' : replicas.length === 0 ? 'no-replica' : 'no-majority',
    memory: isStopped ? 'lost' : memory,
    keptOn: newest.length > 0 ? newest : others,
    resumes: canElect && !isStopped ? 'after-repair' : 'never',
    mayServeElsewhere: unasked.length >= majorityOf(rows.length),
  };
}

function hasWholeGuest({ node, guest, release }: ReplicaStatus): boolean {
  return guest.state === 'adopted' || (guest.state === 'ready' && release.inSync?.includes(node) !== false);
}
