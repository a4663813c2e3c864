/**
 * The conditions under which a replica stops or restarts. The command has judged them before, but it may have stalled since, or
 * the primary may have died. So the host judges them again, with the primary's present verdict, just before it acts.
 */
import { memberIn } from '../api/admin/protection.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { monotonicMs, sleep } from '../lib/time.js';
import type { Host } from './host.js';
import type { StopCondition } from './stop-condition.js';

/** Whether the replica has a guest whose memory could continue the VM. */
export function hasLiveGuest({ guest }: Pick<ReplicaStatus, 'guest'>): boolean {
  return !['none', 'lost', 'frozen'].includes(guest.state);
}

/** `at`: from this host's `fate`. */
export function isFresh(at: number | undefined): boolean {
  const ageMs = monotonicMs() - (at ?? -Infinity);
  return ageMs >= 0 && ageMs <= bounds.verdictFreshMs;
}

type Guarded = Pick<Host, 'ask' | 'fate'> & { hasGuest(): boolean };

/** Errors: STOP_REFUSED. */
export async function requireStoppable(host: Guarded, node: string, condition: StopCondition): Promise<void> {
  if (condition.when === 'ordered') return;
  // A primary whose lease has lapsed on a busy host has no verdict for a moment.
  for (const end = monotonicMs() + bounds.electionWaitMs; ; await sleep(bounds.pollMs)) {
    const why = await objectionTo(host, node, condition);
    if (why === null) return;
    if (why !== unconfirmed || monotonicMs() >= end)
      throw new FalconError('STOP_REFUSED', `${node} keeps running: ${why}; run the command again`);
  }
}

const unconfirmed = 'no primary confirms that the VM can do without it';

async function objectionTo(
  host: Guarded,
  node: string,
  { when, judgedAfter }: StopCondition,
): Promise<string | null> {
  const { running, orphan = false } = await host.fate();
  if ((!running && !orphan) || (when === 'off' && !host.hasGuest())) return null;
  if (when === 'orphan') return running ? 'its daemon has started' : null;
  // A daemon that hangs uses up the time of the requests below.
  const isJudged = isFresh(judgedAfter);
  const status = await host.ask('status').catch(() => null);
  if (when === 'off' && status !== null && !hasLiveGuest(status)) return null;
  const verdict =
    status === null || status.role === 'primary'
      ? status?.protection
      : (await host.ask('verdict').catch(() => null))?.verdict;
  if (verdict == null) return isJudged ? null : unconfirmed;
  if (verdict.outage === 'stopped') return null;
  if (when === 'off') return 'the VM is running';
  if (status?.role === 'primary') return 'it has become the primary';
  if (verdict.outage === 'failover') return unconfirmed;
  return memberIn(verdict, node).neededFor === null ? null : 'the VM needs it now';
}
