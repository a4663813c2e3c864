/** A VM and its hosts as the API reports them, from the replicas' status. */
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { memberIn, verdictOf } from '../api/admin/protection.js';
import type { StatusRow } from '../api/admin/status.js';
import type { Verdict } from '../guest/verdict.js';
import type { Health } from '../operations/observe/health.js';
import { shownPaths } from '../operations/observe/path-text.js';
import { scheduleLines } from '../operations/observe/schedule-text.js';
import { progressOf } from '../operations/observe/wait-reasons.js';
import { answered, primaryOf } from '../operations/replicas.js';
import type { ActionView, HostView, VmView } from './schemas.js';

export type VmIdentity = Pick<VmView, 'id' | 'cluster' | 'name' | 'directory'>;

export interface Observation {
  /** null: it cannot be read. */
  readonly config: ClusterConfig | null;
  readonly rows: readonly StatusRow[];
  readonly health: Health;
}

export function unknown(config: ClusterConfig | null, reason: string): Observation {
  return { config, rows: [], health: { state: 'UNKNOWN', reason, remedy: null } };
}

export function vmView(
  identity: VmIdentity,
  { config, rows, health }: Observation,
  action: ActionView | null = null,
): VmView {
  const primary = primaryOf(rows);
  const newestView = Math.max(...answered(rows).map(({ view }) => view));
  // What a deposed primary believes about the others is out of date.
  const leads = primary !== null && (primary.view === newestView || verdictOf(primary).serving);
  const verdict = leads ? verdictOf(primary) : null;
  const vm = config?.vm;
  return {
    ...identity,
    health,
    primary: leads ? primary.node : null,
    failures: verdict && { tolerated: verdict.tolerated, designed: verdict.designed },
    guest:
      vm?.kind === 'qemu'
        ? {
            address: vm.address,
            cpus: vm.cpus,
            memoryMiB: vm.memoryMiB,
            display: vm.hardware?.display === 'vga',
          }
        : null,
    hosts: (config?.nodes ?? []).map((node) => hostView(node, rows, verdict, health)),
    backups: leads && primary.schedule !== undefined ? scheduleLines(primary.schedule) : null,
    action,
  };
}

function hostView(
  { name, address }: NodeConfig,
  rows: readonly StatusRow[],
  verdict: Verdict<string> | null,
  health: Health,
): HostView {
  const standing = verdict && memberIn(verdict, name).standing;
  const host = { name, address, standing, resync: standing === 'syncing' ? resyncOf(name, rows) : null };
  const row = rows.find(({ node }) => node === name);
  if (row === undefined) return { ...host, replica: null, error: null };
  if (verdict === null && health.state === 'STOPPED' && hasStopped(row))
    return { ...host, standing: 'stopped', replica: null, error: null };
  if ('error' in row)
    return {
      ...host,
      replica: null,
      error: { code: row.error.code, message: row.ended ?? row.error.message },
    };
  const { role, guest, view, commitOp, lagOps, uptimeMs, version } = row;
  const passive = guest.passive === true;
  const paths = row.peers.flatMap((peer) =>
    shownPaths(peer).map(({ to, fabric, state }) => ({ peer: peer.name, to, fabric, state })),
  );
  return {
    ...host,
    replica: { role, passive, guest: guest.state, view, commitOp, lagOps, uptimeMs, version, paths },
    error: null,
  };
}

function resyncOf(node: string, rows: readonly StatusRow[]): HostView['resync'] {
  const active = primaryOf(rows)?.sync.active ?? null;
  const progress = active?.peer === node ? progressOf(active) : null;
  return (
    progress && { bytes: progress.bytes, ofBytes: progress.ofBytes, leftMs: Math.round(progress.leftMs) }
  );
}

/** Its host responds, and its daemon has left no error. */
function hasStopped(row: StatusRow): boolean {
  return 'error' in row && row.error.code === 'DAEMON_UNREACHABLE' && row.ended === null;
}
