/** What an operator wants to know first: whether the VM is protected, and why not. */
import type { ClusterConfig } from '../api/config.js';
import { verdictOf } from '../api/protection.js';
import type { ReplicaStatus, StatusRow } from '../api/status.js';
import type { MemberStanding, MemberVerdict, Verdict } from '../guest/verdict.js';
import { answered, primaryOf } from './replicas.js';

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

/** One line; none if no replica answers. */
export function survivalLines({ vm }: ClusterConfig, rows: readonly StatusRow[]): string[] {
  const what = vm.kind === 'none' ? 'the service' : 'the VM';
  const primary = primaryOf(rows);
  if (primary !== null) return [verdictLine(what, primary)];
  const [backup] = answered(rows);
  return backup === undefined ? [] : [noPrimaryLine(backup)];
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
    .map(([text, nodes]) => `${nodes.join(' and ')} ${nodes.length === 1 ? 'is' : 'are'} ${text}`)
    .join(', ');
}

function verdictLine(what: string, primary: ReplicaStatus): string {
  const verdict = verdictOf(primary);
  const why = because(verdict.members);
  switch (verdict.outage) {
    case null:
      return protectionLine(what, verdict);
    case 'stopped': {
      const cause = primary.power?.desired === 'down' ? 'was shut down by falcon down' : 'powered itself off';
      return `stopped: ${what} ${cause}; falcon up starts it`;
    }
    case 'held':
      return `UNPROTECTED: output is held until a backup is in sync (output.whenUnprotected)${why}`;
    case 'booting':
      return `NOT SERVING: ${what} is starting${why}`;
    case 'failover':
      return `NOT SERVING: a failover is in progress${why}`;
    case 'waiting': {
      const names = primary.bootWait?.members.map(({ name }) => name) ?? [];
      if (names.length === 0) return `NOT SERVING: ${what} waits for a member with the newest state${why}`;
      return `NOT SERVING: ${what} waits for the newest state, last known on ${names.join(' and ')}`;
    }
  }
}

function protectionLine(what: string, { tolerated, designed, members }: Verdict<string>): string {
  if (designed === 0) return `UNPROTECTED: ${what} runs on one host only`;
  if (tolerated === 0) return `UNPROTECTED: ${faultsText(members) || 'no backup can take over'}`;
  const tolerates = `${what} tolerates ${tolerated} host ${tolerated === 1 ? 'failure' : 'failures'}`;
  if (tolerated < designed)
    return `protected, degraded: ${tolerates} instead of ${designed}${because(members)}`;
  // A spare backup of a non-deterministic service is normally out of sync.
  return `protected: ${tolerates}${because(members.filter(({ standing }) => standing !== 'out-of-sync'))}`;
}

function noPrimaryLine(status: ReplicaStatus): string {
  const { node, primary } = status;
  const away = verdictOf(status).members.filter(({ standing }) => standing === 'unreachable');
  if (primary !== null && primary !== node && !away.some((member) => member.node === primary))
    return `protection unknown: ${node} follows the primary ${primary}, which does not answer here`;
  return `NOT SERVING: ${node} knows no primary, and electing one takes a majority${because(away)}`;
}

function because(members: readonly MemberVerdict<string>[]): string {
  const faults = faultsText(members);
  return faults === '' ? '' : `; ${faults}`;
}
