/**
 * Hands a VM back to libvirt on this host. Exactly one instance can run at each step:
 *
 *   1. libvirt has started the domain on trial. This host's replica becomes the primary, and all other members are removed.
 *   2. It gets a handover record, so it boots nothing. Its images get second names, so there is no copy that could go stale.
 *   3. The guest is migrated, and both QEMUs are paused; or it is shut down. Until now a failure resumes Falcon's guest.
 *   4. The record becomes `released`. The domain is defined and runs, and the cluster is removed.
 */
import { once } from 'node:events';
import {
  chmodSync,
  existsSync,
  linkSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { connect } from 'node:net';
import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { DomainXml } from '../../adapters/libvirt/domain-xml.js';
import {
  awaitMigration,
  endMigration,
  type Report,
  runState,
  startMigration,
  waitFor,
} from '../../adapters/libvirt/migration.js';
import { restoreFrom } from '../../adapters/libvirt/restore-pipe.js';
import { Domain, type DomainState, Libvirt } from '../../adapters/libvirt/virsh.js';
import { QmpClient } from '../../adapters/qemu/qmp.js';
import { diskPlaces, nodePaths } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { formerNodes } from '../../api/config/membership.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { ReplicaStatus } from '../../api/admin/status.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { isHere } from '../../hosts/launch.js';
import { openCluster, type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { ordered } from '../../hosts/stop-condition.js';
import { confirmLock } from '../../hosts/vm-lock.js';
import { Progress } from '../../lib/progress.js';
import { isTpm } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { replaceFile, syncDirectory } from '../../lib/forced-file.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { userOf } from '../../lib/processes.js';
import { renameAside } from '../../lib/rename-aside.js';
import { waitUntil } from '../../lib/time.js';
import { libvirtTpmFile, swtpmFileOf } from '../../lib/tpm-state.js';
import type { Release } from '../../state/handover-schema.js';
import { destroyVm } from '../lifecycle/destroy.js';
import { retireHost } from '../lifecycle/retire.js';
import { transferLeadership } from '../lifecycle/transfer-leader.js';
import { shutDownGuest, type CutAfterMs } from '../lifecycle/shutdown.js';
import { removeMember } from '../members/member-remove.js';
import { openWhereItIs } from '../moved.js';
import { nameOfVm } from '../known-vms.js';
import { serves } from '../observe/survival.js';
import type { Output } from '../output.js';
import { answered, fetchAll, requirePrimary } from '../replicas.js';
import { refuseObstacles } from '../create/findings.js';
import { awaitDomainPorts } from './bridge-ports.js';
import {
  approveRelease,
  lockDomain,
  readHandover,
  removeApproval,
  removeHandover,
  replicaPlace,
  requireApproved,
  writeHandover,
} from './handover.js';
import { describeLeftovers } from './leftovers.js';
import { planRelease, type ReleaseChoices } from './release-plan.js';

export interface UnprotectParams extends ReleaseChoices {
  readonly uri: string;
  readonly check: boolean;
  /** With `reboot`. */
  readonly cutAfterMs: CutAfterMs;
}

interface Job {
  readonly libvirt: Libvirt;
  readonly cluster: OpenCluster;
  readonly node: NodeConfig;
  readonly release: Release;
  readonly output: Output;
}

/** Errors: MIGRATION_REFUSED, MIGRATION_FAILED, LIBVIRT_FAILED, INTERRUPTED, those of removeMember and destroyVm. */
export async function unprotectVm(directory: string, params: UnprotectParams, output: Output): Promise<void> {
  const libvirt = new Libvirt(params.uri);
  const cluster = await openWhereItIs(directory, output);
  using _lock = lockDomain(qemuVmOf(cluster.config).hardware?.uuid ?? cluster.config.cluster);
  const here = cluster.config.nodes.filter((node) => node.vm && isHere(node));
  if (here.length === 0) throw new FalconError('USAGE', 'run this on one of the hosts of the VM');
  const earlier = here.flatMap((node) => readHandover(cluster, node) ?? [])[0];
  if (earlier?.step === 'adopting')
    throw new FalconError('MIGRATION_REFUSED', 'falcon protect was interrupted; run it again');
  if (earlier !== undefined) {
    requireApproved(cluster, here[0]!, earlier);
    if (params.check)
      refuseObstacles(
        [{ what: 'an earlier run was interrupted', remedy: 'run it again without --check' }],
        output,
      );
    const job = { libvirt, cluster, node: here[0]!, release: earlier, output };
    if (earlier.step === 'released' || !(await continuesHere(job, ['running', 'paused'])))
      return await finish(job);
    await awaitService(cluster);
  }
  const primary = await requirePrimary(cluster, 'MIGRATION_REFUSED', 'there is no primary');
  const node = here.find(({ name }) => name === primary.node) ?? here[0]!;
  const { release, obstacles, warnings, notes, toReview } = await planRelease(
    libvirt,
    cluster,
    node,
    primary,
    params,
  );
  for (const warning of warnings) output.say(`warning: ${warning}`);
  for (const [index, xml] of toReview.entries())
    for (const line of [...(index > 0 ? ['from its next boot:'] : []), ...new DomainXml(xml).indented()])
      output.out(line);
  for (const note of notes) output.out(note);
  refuseObstacles(obstacles, output);
  for (const { from, to } of release.links) output.out(`move: ${from} to ${to}`);
  for (const { path } of release.blanks ?? []) output.out(`create: ${path}`);
  if (params.check) return output.out(`${nameOfVm(cluster)} can be handed to libvirt`);
  const job = { libvirt, cluster: await leaveAlone(cluster, node, output), node, release, output };
  await requireSameShape(job.cluster, primary);
  await confirmLock();
  approveRelease(job.cluster, release);
  writeHandover(job.cluster, node, release);
  await moveOrContinue(job, params);
  await finish(job);
}

/** Step 1. A member that does not answer goes first: the last two are both needed to commit. */
async function leaveAlone(cluster: OpenCluster, node: NodeConfig, output: Output): Promise<OpenCluster> {
  const asProgress = { out: output.say, say: output.say };
  // An earlier run may have been interrupted before it stopped the member that it removed last.
  const removed = formerNodes(cluster.config).at(-1);
  if (removed !== undefined) await retireHost(cluster, removed, asProgress);
  await transferLeadership(cluster, node.name);
  const present = answered(await fetchAll(cluster)).map((row) => row.node);
  const order = ({ name, vm }: NodeConfig): number => (present.includes(name) ? 1 + Number(vm) : 0);
  const others = cluster.config.nodes.filter(({ name }) => name !== node.name);
  for (const { name } of others.toSorted((a, b) => order(a) - order(b)))
    await removeMember(cluster.directory, name, asProgress);
  return openCluster(cluster.directory);
}

/** A reboot applies pending changes, and the guest may then write to a disk that the plan would create empty. Errors: MIGRATION_REFUSED. */
async function requireSameShape(cluster: OpenCluster, planned: ReplicaStatus): Promise<void> {
  const { shape } = await requirePrimary(cluster, 'MIGRATION_REFUSED', 'there is no primary');
  if (!isDeepStrictEqual([shape?.id, shape?.pending], [planned.shape?.id, planned.shape?.pending]))
    throw new FalconError(
      'MIGRATION_REFUSED',
      "the VM's hardware has changed meanwhile; run this command again",
    );
}

function inodeOf(path: string): number | null {
  return statSync(path, { throwIfNoEntry: false })?.ino ?? null;
}

function link({ links }: Release): void {
  for (const { from, to, isPublic } of links) {
    // An earlier run has made it, and may have removed the first name. It fails for a file of somebody else.
    const [source, target] = [from, to].map(inodeOf);
    if (target === null || (source !== null && source !== target)) {
      // The link is outside the private folder that has protected the file, whatever its mode.
      chmodSync(from, statSync(from).mode & 0o600);
      linkSync(from, to);
    }
    if (isPublic === true) chmodSync(to, 0o444);
    syncDirectory(dirname(to));
  }
}

/** An earlier run may have made them, and the guest may have written to them since. */
function makeBlanks({ blanks = [] }: Release): void {
  for (const { path, bytes } of blanks) {
    if ((statSync(path, { throwIfNoEntry: false })?.size ?? 0) > 0) continue;
    writeFileSync(path, '', { mode: 0o600, flush: true });
    truncateSync(path, bytes);
    syncDirectory(dirname(path));
  }
}

/** null: Falcon's QEMU has ended. */
async function openMonitor({ cluster, node }: Job): Promise<QmpClient | null> {
  const socket = connect(nodePaths(replicaPlace(cluster, node).directory, node.name).qmpSocket);
  return once(socket, 'connect').then(
    () => new QmpClient(socket),
    () => null,
  );
}

async function moveOrContinue(job: Job, { reboot, cutAfterMs }: UnprotectParams): Promise<void> {
  using interrupt = new Interrupt();
  try {
    link(job.release);
    await (reboot ? shutDown(job, cutAfterMs) : moveOut(job, interrupt));
  } catch (error) {
    // The domain cannot have run: nobody has resumed it.
    const continues = await continuesHere(job, ['running', 'paused', 'postmigrate']).catch(
      (second: unknown) => {
        job.output.say(messageOf(second));
        return false;
      },
    );
    const state = continues ? 'stays under Falcon, unprotected' : 'may be paused or off';
    job.output.say(`the VM ${state}: run this command again${continues ? ', or falcon member add' : ''}`);
    throw error;
  }
}

async function shutDown({ cluster, node, output }: Job, cutAfterMs: CutAfterMs): Promise<void> {
  const { conditions } = await shutDownGuest(cluster, cutAfterMs, output);
  await cluster.host(node.name).stop(conditions[node.name]!);
}

/** Step 3. */
async function moveOut(job: Job, interrupt: Interrupt): Promise<void> {
  const { libvirt, cluster, node, release, output } = job;
  await cluster
    .host(node.name)
    .ask('allow-migration', { allow: true }, { timeoutMs: boundsOf(cluster).adminSlowMs });
  const { pid } = (await statusOf(cluster, node.name)).guest;
  const monitor = await openMonitor(job);
  if (pid === null || monitor === null) throw new FalconError('MIGRATION_FAILED', "Falcon's QEMU has ended");
  const progress = new Progress(output, interrupt);
  await restoreFrom(libvirt, release.xml, userOf(pid), async (socket, failed) => {
    const report: Report = (line) => {
      interrupt.check();
      failed.throwIfAborted();
      progress.report(line);
    };
    await awaitDomainPorts(cluster.config, report);
    failed.throwIfAborted();
    await startMigration(monitor, `unix:${socket}`, ['auto-converge']);
    await awaitMigration(monitor, 'completed', report);
  }).finally(() => monitor.close());
}

/** Undoes steps 2 and 3 if Falcon's guest is in one of these states, and returns whether it has. */
async function continuesHere(job: Job, states: readonly string[]): Promise<boolean> {
  const { cluster, node, release } = job;
  const monitor = await openMonitor(job);
  if (monitor === null) return false;
  {
    using _ = onExit(() => monitor.close());
    await endMigration(monitor);
    if (!states.includes(await runState(monitor))) return false;
    writeHandover(cluster, node, { ...release, step: 'withdrawn' });
    await monitor.execute('cont').catch(async (error: unknown) => {
      // A domain has locked the images, so its memory is still good.
      if ((await runState(monitor)) !== 'running') writeHandover(cluster, node, release);
      throw error;
    });
  }
  // The daemon may have died meanwhile. The next one adopts the guest when the handover record is gone.
  await cluster.host(node.name).start();
  await cluster.host(node.name).ask('allow-migration', { allow: false });
  if ((await settledState(job)) !== 'off') await new Domain(job.libvirt, release.uuid).run('destroy');
  for (const { from, to } of release.links) if (inodeOf(to) === statSync(from).ino) rmSync(to);
  removeHandover(cluster, node);
  removeApproval(cluster);
  return true;
}

/** For a limited time, since a daemon that has just been started has to adopt the guest first. */
async function awaitService(cluster: OpenCluster): Promise<void> {
  const { primaryWaitMs: timeoutMs, pollMs: everyMs } = boundsOf(cluster);
  await waitUntil(async () => serves(await fetchAll(cluster)), { timeoutMs, everyMs });
}

/** A restore outlives the command that requested it. */
async function settledState({ libvirt, release }: Job): Promise<DomainState> {
  let state: DomainState = 'off';
  await waitFor('libvirt does not finish loading the guest', async () => {
    state = (await (await libvirt.find(release.uuid))?.state()) ?? 'off';
    return state !== 'starting';
  });
  return state;
}

/** For a domain that boots. A migration brings the state by itself. Errors: IMAGE_UNUSABLE. */
function handOverTpm({ libvirt, cluster, node, release }: Job): void {
  const disk = diskPlaces(replicaPlace(cluster, node), node).find(isTpm);
  if (disk === undefined) return;
  const state = swtpmFileOf(readFileSync(disk.path), disk.path);
  const path = libvirt.hostPath(libvirtTpmFile(release.uuid));
  // libvirt gives the last directory and its files to swtpm's user.
  mkdirSync(dirname(path), { recursive: true, mode: 0o711 });
  if (existsSync(path)) renameAside(path, `${path}.replaced`);
  replaceFile(path, state);
}

/** Step 4. */
async function finish(job: Job): Promise<void> {
  const { libvirt, cluster, node, release, output } = job;
  const domain = new Domain(libvirt, release.uuid);
  await confirmLock();
  if (release.step === 'withdrawn' && (await settledState(job)) !== 'off') await domain.run('destroy');
  if (release.step !== 'released' && (await settledState(job)) === 'off') handOverTpm(job);
  writeHandover(cluster, node, { ...release, step: 'released' });
  if ((await settledState(job)) === 'paused') await domain.run('resume');
  await cluster.host(node.name).stop(ordered);
  link(release);
  makeBlanks(release);
  if (release.original !== undefined) replaceFile(release.original.path, release.original.xml);
  await libvirt.define(release.next ?? release.xml);
  await domain.setAutostart(release.autostart);
  const state = await domain.state();
  try {
    if (state === 'off') await domain.run('start');
    output.out(`${(await domain.info()).name} ${state === 'off' ? 'boots' : 'runs'} under libvirt`);
  } finally {
    // A domain that does not start is mended with virsh edit, which a second run would undo.
    const quiet = { out: (): void => undefined, say: (): void => undefined };
    const kept = await destroyVm(cluster.directory, { without: [], confirm: () => undefined }, quiet);
    removeApproval(cluster);
    for (const line of await describeLeftovers(cluster, node, kept)) output.out(line);
  }
}
