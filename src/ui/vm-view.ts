/** A VM and its hosts as the API reports them, from the replicas' status. */
import type { ClusterConfig, NodeConfig } from '../api/config/config.js';
import { memberIn, verdictOf } from '../api/admin/protection.js';
import { isHeard, type ReplicaStatus, type StatusRow } from '../api/admin/status.js';
import { cardsOf } from '../api/config/vm-config.js';
import type { Verdict } from '../guest/verdict.js';
import type { Examination, Health } from '../operations/observe/health.js';
import { hostTolerance } from '../operations/observe/host-tolerance.js';
import { shownPaths } from '../operations/observe/path-text.js';
import { scheduleLines } from '../operations/observe/schedule-text.js';
import { leaderOf } from '../operations/observe/survival.js';
import { answered, primaryOf } from '../operations/replicas.js';
import { outageUnder, outageWithoutPrimary } from './outage.js';
import type { ActionView, GuestView, HostView, VmView } from './schemas.js';

export type VmIdentity = Pick<VmView, 'id' | 'cluster' | 'name' | 'directory'>;

export interface Observation extends Examination {
  /** null: it cannot be read. */
  readonly config: ClusterConfig | null;
  readonly rows: readonly StatusRow[];
}

export function unknown(config: ClusterConfig | null, reason: string): Observation {
  const health = { state: 'UNKNOWN', reason, remedy: null } as const;
  return { config, rows: [], health, bearer: null, orphans: [] };
}

export function vmView(
  identity: VmIdentity,
  observation: Observation,
  action: ActionView | null = null,
): VmView {
  const { config, rows, health, bearer, orphans } = observation;
  const [newest] = answered(rows).sort((a, b) => b.view - a.view);
  // What a deposed primary believes about the others is out of date.
  const led = bearer !== null && (bearer.view === newest?.view || verdictOf(bearer).serving) ? bearer : null;
  const verdict = led && verdictOf(led);
  const isOut = health.state === 'DOWN' || health.state === 'STOPPED';
  const leaderless = isOut ? outageWithoutPrimary(rows, orphans, health.state === 'STOPPED') : null;
  const source = led ?? newest;
  const hosts = config && verdict && hostTolerance(config, rows, verdict);
  return {
    ...identity,
    health,
    primary: led && leaderOf(led),
    failures: hosts && { tolerated: hosts.tolerated, designed: hosts.designed },
    outage: led === null ? leaderless : outageUnder(leaderOf(led), verdictOf(led)),
    guest: config && guestView(config, source),
    usage: led?.usage ?? null,
    schedule: source === undefined ? null : scheduleView(source),
    standby: health.standby ?? null,
    hosts: (config?.nodes ?? []).map((node) => hostView(node, rows, verdict, health)),
    backups: led?.schedule === undefined ? null : scheduleLines(led.schedule),
    action,
  };
}

function guestView({ vm, nodes }: ClusterConfig, status: ReplicaStatus | undefined): GuestView | null {
  if (vm.kind !== 'qemu') return null;
  const cdroms =
    status?.machine?.cdroms ?? vm.hardware?.cdroms.map((drive) => ({ ...drive, label: null })) ?? [];
  return {
    ...{
      address: vm.address,
      cpus: vm.cpus,
      memoryMiB: vm.memoryMiB,
      display: vm.hardware?.display === 'vga',
    },
    disks: vm.disks.flatMap(({ name, sizeMiB, bus }) => (bus === 'tpm' ? [] : { name, sizeMiB, bus })),
    nics: cardsOf(vm).map(({ mac, address }, index) => ({
      ...{ name: `nic${index}`, mac, address },
      bridges: [...new Set(nodes.flatMap(({ bridges }) => bridges[index] ?? []))],
    })),
    cdroms: cdroms.map(({ name, image, label }) => ({
      name,
      image: image && (label ?? `image ${image.slice(0, 12)}`),
    })),
    pending: status?.shape?.pending?.changes ?? [],
  };
}

function scheduleView({ schedule }: ReplicaStatus): VmView['schedule'] {
  const { state = 'none', succeededAt = null } = schedule ?? {};
  return { state, ageMs: succeededAt === null ? null : Math.max(0, Date.now() - Date.parse(succeededAt)) };
}

function hostView(
  { name, address, vm }: NodeConfig,
  rows: readonly StatusRow[],
  verdict: Verdict<string> | null,
  health: Health,
): HostView {
  const { standing = null, reason } = verdict === null ? {} : memberIn(verdict, name);
  const host = {
    ...{ name, address, standing, witness: !vm },
    connected: answered(rows).some(
      ({ node, peers }) => node === name || peers.some((peer) => peer.name === name && isHeard(peer)),
    ),
    fault: reason === undefined ? null : { code: reason.code, message: reason.detail },
    resync: standing === 'syncing' ? resyncOf(name, rows) : null,
  };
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
  const progress = active?.peer === node ? (active.progress ?? null) : null;
  return (
    progress && { bytes: progress.bytes, ofBytes: progress.ofBytes, leftMs: Math.round(progress.leftMs) }
  );
}

/** Its host responds, and its daemon has left no error. */
function hasStopped(row: StatusRow): boolean {
  return 'error' in row && row.error.code === 'DAEMON_UNREACHABLE' && row.ended === null;
}
