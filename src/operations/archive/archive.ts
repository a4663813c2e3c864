/** Backing up a VM: which replica is read, and where its stream goes. */
import { basename, join } from 'node:path';
import type { Writable } from 'node:stream';

import { lockArchive } from '../../adapters/archive/disk-archive.js';
import type { ChunkDigests } from '../../adapters/archive/delta-reference.js';
import { qcow2Writer } from '../../adapters/archive/image-writer.js';
import type { Consistency, ImageFormat } from '../../api/archive/manifest.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { isHere } from '../../hosts/launch.js';
import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { runThere } from '../../hosts/ssh.js';
import { hostedClusters } from '../../hosts/unit.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { formatBytes } from '../../lib/units.js';
import { freeTargets } from './archive-files.js';
import { LocalReplica, type SendArchive } from './archive-read.js';
import { readThere } from './archive-remote.js';
import { chooseSource, runningPrimary, SourceLostError, whileCurrent } from './archive-source.js';
import { mayBeStopped, newestDisks } from './archive-stopped.js';
import { pump, storeArchive, type Stored } from './archive-store.js';
import { digestsAsJson, paced } from './digest-channel.js';
import { openTarget } from './repository-link.js';
import { addPoint, type Base, type RepositoryOrder } from './repository.js';
import { Work } from './work.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { answered, fetchElected, refuseSilence } from '../replicas.js';

export type ArchiveDestination =
  /** `download`: `path` is on this machine, and not on the host of the replica that is read. */
  | { readonly kind: 'file'; readonly path: string; readonly format: ImageFormat; readonly download: boolean }
  /** `json`: the result is a line of JSON. */
  | ({
      readonly kind: 'repository';
      readonly target: Parameters<typeof openTarget>[0];
      readonly json: boolean;
    } & Omit<RepositoryOrder, 'cluster'>)
  /** For the machine that stores the backup. `base`, `digests`: as `SendArchive` takes them. */
  | {
      readonly kind: 'stream';
      readonly sink: Writable;
      readonly base: Base | null | undefined;
      readonly digests?: AsyncIterableIterator<ChunkDigests>;
    };

export interface ArchiveParams {
  readonly to: ArchiveDestination;
  /** The replica to read; null: a spare backup, else the primary. */
  readonly node: string | null;
  /** `as-is`: the disks of a running guest, which may lack acknowledged writes. `stopped`: the same without a guest. */
  readonly disks: 'newest' | 'as-is' | 'stopped';
  /** In MiB/s; null: unlimited. */
  readonly rate: number | null;
}

interface Source {
  readonly node: string;
  /** null: the VM is off. */
  readonly replica: ReplicaStatus | null;
  /** null: there is no sync. */
  readonly primary: ReplicaStatus | null;
}

interface Job {
  readonly place: OpenCluster;
  readonly to: ArchiveDestination;
  readonly rate: number | null;
  readonly output: Output;
}

const consistencyTexts: Readonly<Record<Consistency, string>> = {
  crash: 'crash-consistent',
  'file-system': 'file-system consistent',
  stopped: 'of the stopped VM',
};

/** Returns an exit code: that of the other host, if the images are written there. Errors: BACKUP_REFUSED, BACKUP_FAILED, INTERRUPTED. */
export async function backUp(directory: string, params: ArchiveParams, output: Output): Promise<number> {
  const place = openCluster(directory);
  if (params.node !== null) nodeNamed(place.config, params.node);
  const job: Job = { place, to: params.to, rate: params.rate, output };
  try {
    return await backUpFrom(job, await findSource(place, params));
  } catch (error) {
    if (params.node !== null || !(error instanceof SourceLostError)) throw error;
    output.say(`${error.detail}; starting over from the primary`);
    const primary = runningPrimary(await fetchElected(place));
    return backUpFrom(job, { node: primary.node, replica: primary, primary });
  }
}

async function findSource(place: OpenCluster, { node, disks }: ArchiveParams): Promise<Source> {
  const { vm } = place.config;
  const rows = disks === 'stopped' ? [] : await fetchElected(place);
  if (vm.kind !== 'qemu' || vm.disks.length === 0) {
    if (disks !== 'stopped') refuseSilence(place, rows);
    throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  }
  if (disks === 'stopped') return { node: node!, replica: null, primary: null };
  if (disks === 'newest' && mayBeStopped(rows)) {
    const newest = await newestDisks(place, rows);
    if (node === null || node === newest) return { node: newest, replica: null, primary: null };
    throw new FalconError(
      'BACKUP_REFUSED',
      `the VM is stopped, and ${newest} has its newest disks; --stopped reads those of ${node} as they are`,
    );
  }
  refuseSilence(place, rows);
  const primary = disks === 'newest' ? runningPrimary(rows) : null;
  const replica = chooseSource(rows, node);
  for (const row of answered(rows)) if (!(await place.host(row.node).clearArchive())) throw busy(row.node);
  return { node: replica.node, replica, primary };
}

function busy(node: string): FalconError {
  return new FalconError('BACKUP_REFUSED', `another backup is reading the disks of ${node}`);
}

/** The sync is requested from here: the replica's host may not reach the primary by ssh. */
async function backUpFrom(job: Job, { node, replica, primary }: Source): Promise<number> {
  const { place, to, output } = job;
  const current = <T>(read: () => Promise<T>): Promise<T> =>
    replica === null ? read() : whileCurrent(place, replica, primary, output, read);
  const config = nodeNamed(place.config, node);
  const ssh = isHere(config) ? null : config.ssh;
  const words = ['backup', join(hostedClusters, place.config.cluster), '--node', node];
  const asIs = replica === null ? '--stopped' : '--no-sync';
  if (ssh !== null && to.kind === 'stream')
    throw new FalconError('HOST_WRONG', `${node} does not run on this machine`);
  if (ssh !== null && to.kind === 'file' && !to.download) {
    const more = [asIs];
    if (job.rate !== null) more.push('--rate', `${job.rate}M`);
    output.say(`the images are written on ${ssh}`);
    return current(() => runThere(ssh, [...words, '--to', to.path, '--format', to.format, ...more]));
  }
  using interrupt = new Interrupt();
  const sendThere: SendArchive = (sink, base, digests) => {
    const mode = base === undefined ? [] : [digests === undefined ? '--incremental' : '--deltas'];
    const command = { ssh: ssh!, words: ['falcon', ...words, asIs, '--stream', ...mode] };
    return readThere(
      { ...command, input: base === undefined ? '' : inputLines(base, digests) },
      sink,
      interrupt,
    );
  };
  let lock: ReturnType<typeof lockArchive> = null;
  using _ = onExit(() => lock?.release());
  const local =
    ssh === null
      ? await LocalReplica.open({ place, node, stopped: replica === null, interrupt, say: output.say })
      : null;
  // Before the sync, which would spoil another backup's snapshot.
  if (local !== null && (lock = lockArchive(local.source)) === null) throw busy(node);
  const send: SendArchive = (...args) => current(() => (local?.send ?? sendThere)(...args));
  await deliver(job, { send, sendsDeltas: sendsDeltas(job, local === null) }, interrupt);
  return exitCodes.ok;
}

async function* inputLines(base: Base | null, digests?: AsyncIterable<ChunkDigests>): AsyncGenerator<string> {
  yield `${JSON.stringify(base)}\n`;
  for await (const answer of digests ?? []) yield `${JSON.stringify(digestsAsJson(answer))}\n`;
}

/** They pay only where the stream crosses a network. `isRemote`: the replica that is read is on another machine. */
function sendsDeltas({ to }: Job, isRemote: boolean): boolean {
  return to.kind === 'repository' && (isRemote || (to.target.ssh ?? to.target.host ?? null) !== null);
}

/** What is wrong with the destination shows before anything is read. */
async function deliver(
  { place, to, rate, output }: Job,
  { send, sendsDeltas }: { readonly send: SendArchive; readonly sendsDeltas: boolean },
  interrupt: Interrupt,
): Promise<void> {
  if (to.kind === 'stream') return send(to.sink, to.base, to.digests);
  const { cluster, vm } = place.config;
  const work = new Work(stepProgress(interrupt, output), rate);
  if (to.kind === 'file') {
    if (vm.kind === 'qemu') freeTargets(to.path, vm);
    const destination = { format: to.format, openImage: qcow2Writer, fileOf: () => to.path };
    const stored = await pump(
      (sink) => send(sink, undefined),
      (stream) => storeArchive(stream, destination, work),
    );
    output.out(storedLine(stored));
    return output.say(`keep with it, for falcon restore: ${stored.files.slice(1).join(', ')}`);
  }
  const warnings = new Set<string>();
  const warn = (line: string): void => {
    if (line.startsWith('warning: ')) warnings.add(line.replace(/^warning: /, ''));
    output.say(line);
  };
  const received = await addPoint(
    () => openTarget(to.target, { ...to, cluster }, { work, warn }, interrupt),
    ({ base, digests, receive }) =>
      pump((sink) => send(sink, base, sendsDeltas ? paced(digests, rate) : undefined), receive),
    output.say,
  );
  const { pruned, crashReason, damaged, verifiedAt, bytes } = received;
  const point = basename(received.files[0]!);
  if (pruned > 0) output.say(`expired points removed: ${pruned}`);
  if (damaged > 0)
    output.say(`warning: earlier points that cannot be restored: ${damaged}; see falcon points list`);
  const summary = storedLine(received);
  output.out(
    to.json
      ? JSON.stringify({ summary, warnings: [...warnings], crashReason, damaged, verifiedAt, point, bytes })
      : summary,
  );
}

function storedLine({ files, node, consistency, crashReason, incremental, readBytes }: Stored): string {
  const why = crashReason === null ? '' : ` (${crashReason})`;
  const read = readBytes === null ? 'read' : `${formatBytes(readBytes)} read`;
  return `${files[0]}: ${incremental ? 'incremental' : 'full'} backup, ${consistencyTexts[consistency]}${why}, ${read} from ${node}`;
}
