/** The output of `falcon status --verbose`. */
import type { ClusterPlace } from '../api/directory/cluster.js';
import type { ClusterConfig } from '../api/config/config.js';
import type {
  OutputStatus,
  PeerStatus,
  RdmaStatus,
  ReplicaStatus,
  StatusRow,
  SyncRecord,
} from '../api/admin/status.js';
import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';
import { listed } from '../lib/names.js';
import { falconCommand } from '../lib/shell.js';
import { formatBytes, formatDuration } from '../lib/units.js';
import { reachLines } from '../operations/lifecycle/reach.js';
import { answered, endLines, primaryOf } from '../operations/replicas.js';
import { serves } from '../operations/observe/survival.js';
import { bootWaitLines, progressText } from '../operations/observe/wait-reasons.js';
import { backupsLines } from './backups-printer.js';
import { aligned } from './columns.js';
import { pathLines } from './paths-printer.js';
import { verifyLine } from './verify-printer.js';

const columns: readonly (readonly [title: string, cell: (status: ReplicaStatus) => string])[] = [
  ['NODE', (s) => s.node],
  ['ROLE', roleCell],
  ['VIEW', (s) => String(s.view)],
  ['LAST', (s) => String(s.lastOp)],
  ['DURABLE', (s) => String(s.durableOp)],
  ['COMMIT', (s) => String(s.commitOp)],
  ['DELIVERED', (s) => String(s.deliveredOp)],
  ['LAG', (s) => String(s.lagOps)],
  ['LEASE', leaseCell],
  ['GATE', (s) => s.gate],
  ['INPUT', (s) => (s.admitted ? 'admitted' : '-')],
  ['GUEST', (s) => s.guest.state],
  ['DURABILITY', (s) => s.durability],
  ['PEERS', (s) => `${s.peers.filter(({ state }) => state === 'up').length}/${s.peers.length}`],
  ['UP', (s) => formatDuration(s.uptimeMs)],
];

/** Lines of an aligned table; a replica that did not answer has its error code for a role. */
export function statusTable({ config, directory }: ClusterPlace, rows: readonly StatusRow[]): string[] {
  const table = aligned([columns.map(([title]) => title), ...rows.map(rowCells)]);
  return [
    ...headLines(config, rows),
    ...table,
    ...pathLines(rows),
    ...troubleLines(directory, rows),
    ...linkLines(rows),
    ...takeoverLines(rows),
    ...answered(rows).flatMap(releaseLines),
    ...answered(rows).flatMap(backupsLines),
    ...syncLines(rows),
    ...outputLines(rows),
  ];
}

/** What needs an operator, with the commands for it. */
export function troubleLines(directory: string, rows: readonly StatusRow[]): string[] {
  return [
    ...answered(rows).flatMap((row) => bootWaitLines(directory, row)),
    ...answered(rows).flatMap((row) => frozenLines(directory, row)),
    ...answered(rows).flatMap((row) => silentLanLines(directory, row)),
    ...endedLines(rows),
  ];
}

export function headLines(config: ClusterConfig, rows: readonly StatusRow[]): string[] {
  const first = answered(rows)[0];
  if (first === undefined) return [];
  const cluster = `cluster ${first.cluster}, fabric ${first.fabric}, lan ${first.lan}`;
  return [
    ...(serves(rows) ? reachLines(config) : []),
    ...[cluster, ...hardwareLines(rows), ...pendingLines(rows), ''],
  ];
}

/** Hosts that differ cannot resync each other. */
function hardwareLines(rows: readonly StatusRow[]): string[] {
  const kinds = new Map<string, string[]>();
  for (const { node, hardware } of answered(rows)) {
    if (hardware === null) continue;
    const { accelerator, cpus, memoryMiB, disks } = hardware;
    const sizes = disks.map((size) => `, a disk of ${formatBytes(size * mebibyte)}`).join('');
    const processors = cpus === 1 ? '1 vCPU' : `${cpus} vCPUs`;
    const kind = `${processors}, ${memoryMiB} MiB${sizes}, ${accelerator === 'kvm' ? 'KVM' : 'emulated'}`;
    kinds.set(kind, [...(kinds.get(kind) ?? []), node]);
  }
  const [only] = kinds.keys();
  if (kinds.size <= 1) return only === undefined ? [] : [`the VM has ${only}`];
  const each = [...kinds].map(([kind, nodes]) => `${listed(nodes)}: ${kind}`);
  return [
    `ACCELERATOR_DIFFERS: failover needs the same accelerator, vCPUs, memory and disks on all hosts: ${each.join('; ')}`,
  ];
}

function pendingLines(rows: readonly StatusRow[]): string[] {
  const pending = (primaryOf(rows) ?? answered(rows)[0])?.shape?.pending;
  return [
    ...machineLines(rows),
    ...(pending == null ? [] : [`pending until the next boot: ${pending.changes.join(', ')}`]),
  ];
}

function machineLines(rows: readonly StatusRow[]): string[] {
  const { cdroms = [], rescue = null, plugging = false } = primaryOf(rows)?.machine ?? {};
  const boot = rescue?.state === 'pending' ? 'the next boot' : 'this boot';
  return [
    ...cdroms.flatMap(({ name, image, label }) =>
      image === null ? [] : `${name} has ${label ?? 'an image'}`,
    ),
    ...(rescue === null ? [] : [`${boot} is from the rescue image ${rescue.label}`]),
    ...(plugging ? ['a disk or NIC is being added'] : []),
    ...answered(rows).flatMap(({ node, machine }) =>
      machine?.failure == null
        ? []
        : `${node} has not applied a change, and keeps trying: ${machine.failure}`,
    ),
  ];
}

function endedLines(rows: readonly StatusRow[]): string[] {
  const lines = rows.flatMap(endLines);
  return lines.length === 0 ? [] : ['', ...lines];
}

function rowCells(row: StatusRow): string[] {
  if ('error' in row) return [row.node, row.error.code, ...columns.slice(2).map(() => '-')];
  return columns.map(([, cell]) => cell(row));
}

export function roleCell({ role, learner, recovering }: ReplicaStatus): string {
  return learner ? `${role} (learner)` : recovering ? `${role} (recovering)` : role;
}

function leaseCell(status: ReplicaStatus): string {
  if (!status.lease.held) return '-';
  return status.lease.remainingMs === null ? 'held' : `${Math.round(status.lease.remainingMs)} ms`;
}

function frozenLines(directory: string, { node, guest }: ReplicaStatus): string[] {
  const { frozen } = guest;
  if (frozen == null) return [];
  return [
    '',
    `${node}'s guest is frozen since ${frozen.at}: ${frozen.reason}`,
    `  To save its memory: ${falconCommand('dump', directory, '--node', node)}`,
    `  To discard it and resync the replica: ${falconCommand('discard', directory, '--node', node)}`,
  ];
}

function silentLanLines(directory: string, status: ReplicaStatus): string[] {
  const { node, heardInsteadBy: others, lagOps } = status;
  if (others.length === 0) return [];
  const restart = ['down', 'up'].map((verb) => falconCommand(verb, directory, '--node', node)).join(' && ');
  // The guest's own process reads the tap.
  const cause =
    lagOps >= bounds.lanFramesMin
      ? `Its guest takes no input either, so QEMU may hang. Run: ${restart}`
      : `Check the link and the firewall on ${node}.`;
  return [
    '',
    `LAN_SILENT: ${node}'s tap receives no frames for the VM, unlike that of ${listed(others)}. ${cause}`,
  ];
}

/** What crossed the fabric, and what is wrong with it. */
function linkLines(rows: readonly StatusRow[]): string[] {
  const lines = answered(rows).flatMap((row) => [
    trafficLine(row),
    ...row.peers.flatMap(peerLine(row)),
    ...refusedLine(row),
  ]);
  return lines.length === 0 ? [] : ['', ...lines];
}

function trafficLine({ node, fabric, link }: ReplicaStatus): string {
  const { rdma } = link;
  const percent = (fraction: number): string => `${Math.round(fraction * 1000) / 10} %`;
  const parts = [
    `${link.writes} writes`,
    formatBytes(link.writtenBytes),
    ...(rdma === null
      ? []
      : [
          `${percent(rdma.signaledFraction)} signaled`,
          `${percent(rdma.inlineFraction)} inline`,
          `${percent(rdma.stagedFraction)} staged`,
          rdma.retries === null
            ? 'retries not reported'
            : `${Object.values(rdma.retries).reduce((sum, count) => sum + count, 0)} retries on the port`,
        ]),
    `${link.errors} errors`,
  ];
  return `${node} ${fabric}${rdma === null ? '' : ` on ${portName(rdma)}`}: ${parts.join(', ')}`;
}

function portName({ device, port, gid, gidIndex, linkLayer, mtuBytes, down }: RdmaStatus): string {
  if (down !== undefined) return `a link that is DOWN (${down})`;
  const address = gid === null ? 'by LID' : `GID ${gid} (index ${gidIndex ?? '-'})`;
  return `${device} port ${port}, ${address}, ${linkLayer}, MTU ${mtuBytes}`;
}

function peerLine(row: ReplicaStatus): (peer: PeerStatus) => string[] {
  return ({ name, state, trouble, breaks, anewFromOp, refused }) => {
    if (refused !== null && state === 'down')
      return [`${row.node} refuses ${name}: ${refused.code}: ${refused.detail} (${refused.at})`];
    const why = trouble === null ? '' : `: ${trouble.code}: ${trouble.detail} (${trouble.at})`;
    if (state === 'lost') return [`${row.node} cannot replicate the log to ${name}${why}`];
    if (state === 'down') return [`${row.node} sees ${name} down${why}`];
    const times = breaks === 1 ? 'once' : `${breaks} times`;
    return [
      ...(breaks === 0 ? [] : [`${row.node} sees ${name} up; its connection broke ${times}, last${why}`]),
      ...(anewFromOp === null ? [] : [`${row.node} restarted the log of ${name} at op ${anewFromOp}`]),
    ];
  };
}

function refusedLine({ node, refused }: ReplicaStatus): string[] {
  const { secret, version, other, unfinished } = refused;
  const total = secret + version + other + unfinished;
  if (total === 0) return [];
  const counts = {
    'wrong secret': secret,
    'wrong version': version,
    'incomplete handshake': unfinished,
    other,
  };
  const causes = Object.entries(counts).flatMap(([cause, count]) =>
    count === 0 ? [] : [`${cause}: ${count}`],
  );
  return [
    `${node} rejected ${total} peer ${total === 1 ? 'connection' : 'connections'} (${causes.join(', ')})`,
  ];
}

function takeoverLines(rows: readonly StatusRow[]): string[] {
  return answered(rows).flatMap((row) => {
    if (row.lastTakeover === undefined) return [];
    const t = row.lastTakeover;
    const total = t.detectMs + t.electMs + t.catchUpMs + t.gateMs;
    const split = `detect ${t.detectMs}, elect ${t.electMs}, catch up ${t.catchUpMs}, gate ${t.gateMs}`;
    return [
      '',
      `${row.node} became primary of view ${t.view} at ${t.at}: ${Math.round(total)} ms (${split})`,
    ];
  });
}

/** On a primary whose output waits for checkpoints. */
function releaseLines({ node, role, release }: ReplicaStatus): string[] {
  const { mode, inSync, waitsMs, waitP50Ms, waitP99Ms, copies } = release;
  if (mode === 'immediate' || role !== 'primary') return [];
  const alone = inSync?.length === 1 ? ' alone; without it the VM would wait' : '';
  const set = inSync === null ? 'no output yet' : `in sync: ${inSync.join(', ')}${alone}`;
  const rate =
    copies === null
      ? ''
      : `; ${copies.perSecond} checkpoints/s, mean pause ${copies.pauseMs} ms, mean size ${formatBytes(copies.bytes)}`;
  const now = waitsMs === null ? '' : `, now ${waitsMs} ms`;
  return [
    '',
    `${node} holds output until backups ${mode === 'compared' ? 'match it or ' : ''}have a checkpoint; ${set}; hold time p50 ${Math.round(waitP50Ms)} ms, p99 ${Math.round(waitP99Ms)} ms${now}${rate}`,
  ];
}

function syncLines(rows: readonly StatusRow[]): string[] {
  return answered(rows).flatMap(({ node, sync }) => {
    const { active, last, verified, verifying } = sync;
    const now =
      active?.role === 'source'
        ? [
            `${node} is resyncing ${active.peer}: ${active.phase}, round ${active.rounds}, ${active.sent} of ${active.pages} pages sent${progressText(active)}`,
          ]
        : [];
    const comparing =
      verifying?.role === 'source' ? [`${node} is verifying ${verifying.peer}: ${verifying.phase}`] : [];
    const lines = [
      ...last.map((record) => syncLine(node, record)),
      ...now,
      ...verified.map(verifyLine),
      ...comparing,
    ];
    return lines.length === 0 ? [] : ['', ...lines];
  });
}

/** One session of state transfer in a line. */
export function syncLine(source: string, r: SyncRecord): string {
  const reasons = {
    fill: 'initial sync',
    diverged: 'output diverged',
    asked: 'on demand',
    turn: 'periodic',
    checked: 'disk verification',
    mended: 'full resync',
  };
  const why = reasons[r.reason];
  if (!r.ok) return `${source} aborted the resync of ${r.target} (${why}): ${r.why}`;
  const pages = `${r.pages} pages compared, ${r.equal} equal, ${r.found} found elsewhere on the target, ${r.sent} sent`;
  return `${source} resynced ${r.target} at op ${r.op} (${why}): ${pages}, ${r.rounds} rounds, pause ${r.pauseMs} ms`;
}

/** How comparing the guests' outputs went, by application, over all replicas that answer. */
function outputLines(rows: readonly StatusRow[]): string[] {
  const table = outputTable(answered(rows).map(({ outputs }) => outputs));
  return table.length === 0 ? [] : ['', ...table, ...answered(rows).flatMap(waitingHeals)];
}

export function waitingHeals({ healsWaiting }: ReplicaStatus): string[] {
  return healsWaiting.map(
    ({ node, inMs, why }) =>
      `${node} keeps diverging (${why}); its next resync is in ${Math.ceil(inMs / 1000)} s`,
  );
}

export function outputTable(replicas: readonly (readonly OutputStatus[])[]): string[] {
  const ports = [...new Set(replicas.flat().map(({ port }) => port))].sort((a, b) => a - b);
  if (ports.length === 0) return [];
  const rows = ports.map((port) => {
    const of = replicas.flat().filter((one) => one.port === port);
    const sum = (key: 'agreed' | 'late' | 'diverged' | 'skipped'): string =>
      String(of.reduce((total, one) => total + one[key], 0));
    const bytes = Math.max(...of.map((one) => one.bytes));
    const flows = Math.max(...of.map((one) => one.flowsEnded + one.flowsCut));
    const name = port === 0 ? 'other' : String(port);
    const verdicts = [sum('agreed'), sum('late'), sum('diverged'), sum('skipped')];
    return [name, String(bytes), String(flows), ...verdicts];
  });
  return aligned([['PORT', 'BYTES', 'ENDED', 'AGREED', 'LATE', 'DIVERGED', 'SKIPPED'], ...rows]);
}
