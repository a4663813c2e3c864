/** Whether the VM serves, and which members are not healthy. */
import { verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import type { MemberStanding, MemberVerdict, Verdict } from '../../guest/verdict.js';
import { primaryOf } from '../replicas.js';
import { listed } from '../../lib/names.js';

const standingTexts: Readonly<Record<MemberStanding, string | null>> = {
  'in-sync': null,
  witness: null,
  'out-of-sync': 'out of sync',
  syncing: 'syncing',
  faulty: 'faulty',
  incompatible: 'incompatible',
  'no-guest': 'without a guest',
  unreachable: 'unreachable',
};

/** Whether clients get responses, as far as the replicas that answer here know. */
export function serves(rows: readonly StatusRow[]): boolean {
  const primary = primaryOf(rows);
  return primary !== null && verdictOf(primary).serving;
}

/** Like `h2 and h3 are out of sync, h4 is unreachable`; empty if all are healthy. */
export function faultsText(members: readonly MemberVerdict<string>[]): string {
  const groups = new Map<string, string[]>();
  for (const { node, standing, votes, reason } of members) {
    const fault = standingTexts[standing] ?? (votes ? null : 'not following the log');
    const text = reason === undefined ? fault : `${fault} (${reason.code}: ${reason.detail})`;
    if (text !== null) groups.set(text, [...(groups.get(text) ?? []), node]);
  }
  return [...groups]
    .map(([text, nodes]) => `${listed(nodes)} ${nodes.length === 1 ? 'is' : 'are'} ${text}`)
    .join(', ');
}

/** The members whose standing matters. A spare backup of a non-deterministic service is normally out of sync. */
export function concerns({
  tolerated,
  designed,
  members,
}: Verdict<string>): readonly MemberVerdict<string>[] {
  return tolerated < designed ? members : members.filter(({ standing }) => standing !== 'out-of-sync');
}

/** The primary whose verdict `status` has. A backup relays it if the primary cannot be asked. */
export function leaderOf({ node, role, primary }: ReplicaStatus): string {
  return role === 'primary' ? node : (primary ?? node);
}
