/**
 * Takes a libvirt domain into Falcon. Exactly one instance can run at each step:
 *
 *   1. The cluster is made with a handover record, so it boots nothing. The domain runs on its own disks.
 *   2. Disks and guest are copied. The domain is then paused and unplugged, and gets a definition that cannot start.
 *   3. The record is removed, and Falcon's guest runs. Before this step a failure is undone; after it, the rest is repeated.
 *   4. The domain's QEMU is ended.
 */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { removeMirrors } from '../../adapters/libvirt/mirrors.js';
import { type Placeholder, placeholderXml, readPlaceholder } from '../../adapters/libvirt/placeholder.js';
import { Domain, type DomainInfo, Libvirt } from '../../adapters/libvirt/virsh.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { hasMachines, openCluster, type OpenCluster, statusOf } from '../../hosts/open-cluster.js';
import { withLock } from '../../hosts/vm-lock.js';
import { Progress } from '../../lib/progress.js';
import { Scratch } from '../../import/scratch.js';
import { assert } from '../../lib/assert.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { renameAside } from '../../lib/rename-aside.js';
import { type ClusterSpec, refuseUsed, withoutLinks } from '../create/create.js';
import { type LossConsent, requireConsent } from '../create/losses.js';
import { makeVm, type VmPlan } from '../create/new-vm.js';
import { scratchPlace } from '../create/storage.js';
import { clusterNameOf } from '../create/vm-name.js';
import { knownVms, rememberVm, resolveVm } from '../known-vms.js';
import { destroyVm } from '../lifecycle/destroy.js';
import { waitForProtection } from '../lifecycle/protection.js';
import { startCluster } from '../lifecycle/start.js';
import type { Output } from '../output.js';
import { estimateCost } from './cost.js';
import { Findings, refuseObstacles } from '../create/findings.js';
import { lockDomain, readHandover, removeHandover, writeHandover } from './handover.js';
import { moveIn, takeBack } from './move-in.js';
import { trialNotice } from './one-machine.js';
import { describePlan, planProtection, type ProtectChoices, type ProtectPlan } from './plan.js';
import { readFiles } from './read-files.js';
import { shutDownWithDisks } from './shut-down.js';
import { confirmUnplugging, plugBack } from './usb-redirections.js';

export interface ProtectParams extends Omit<ProtectChoices, 'cluster' | 'directory'> {
  readonly domain: string;
  readonly uri: string;
  readonly check: boolean;
  readonly reboot: boolean;
  readonly consent: LossConsent;
  /** null: as the domain's name. */
  readonly name: string | null;
  readonly directory: string | null;
  readonly cluster: Omit<ClusterSpec, 'name'>;
}

const lockTerms = { needs: 'any' } as const;

interface Job {
  readonly domain: Domain;
  readonly info: DomainInfo;
  readonly directory: string;
  readonly interrupt: Interrupt;
  readonly output: Output;
}

/** Returns an exit code. Errors: MIGRATION_REFUSED, MIGRATION_FAILED, LIBVIRT_FAILED, INTERRUPTED, those of makeVm. */
export async function protectDomain(params: ProtectParams, output: Output): Promise<number> {
  const libvirt = new Libvirt(params.uri);
  const info = await new Domain(libvirt, params.domain).info();
  const domain = new Domain(libvirt, info.uuid);
  const name = params.name ?? clusterNameOf(info.name);
  using _lock = lockDomain(info.uuid);
  using interrupt = new Interrupt();
  const placeholder = await placeholderOf(domain);
  const directory = placeholder?.directory ?? withoutLinks(params.directory ?? resolveVm(name));
  const job = { domain, info, directory, interrupt, output };
  const standing = standingOf(job, placeholder);
  if (params.check && standing !== 'new') {
    const what =
      standing === 'moved' ? `${info.name} is in Falcon already` : 'an earlier run was interrupted';
    refuseObstacles([{ what, remedy: 'run falcon protect without --check' }], output);
  }
  if (standing === 'moved') return await withLock(directory, lockTerms, () => finish(job));
  if (standing === 'interrupted') {
    await withdraw(job);
    // Only a running domain is moved this way.
    if (!params.reboot && (await domain.state()) === 'off') await domain.run('start');
  }
  if (!hasOnlyFormerMembers(directory)) refuseUsed(directory);
  const findings = new Findings(params.reboot, params.consent.drop);
  const plan = await planProtection(
    domain,
    info,
    { ...params, directory, cluster: { ...params.cluster, name } },
    findings,
    output,
  );
  for (const line of [...(plan === null ? [] : describePlan(plan)), ...findings.differences.lines()])
    output.out(line);
  await requireConsent(findings.differences, findings.obstacles, params.consent, output);
  assert(plan !== null, 'a domain without obstacles has a plan');
  if (params.check) {
    for (const line of await estimateCost(domain, plan.spec)) output.out(line);
    interrupt.check();
    output.out(`${info.name} can be protected${params.reboot ? ' with a reboot' : ' while it runs'}`);
    return exitCodes.ok;
  }
  await confirmUnplugging(plan.redirections, params.unplugUsb);
  if (hasOnlyFormerMembers(directory))
    output.say(`the data of former members is now in ${renameAside(directory, `${directory}.removed`)}`);
  return await move(job, plan);
}

/** As `falcon unprotect` leaves it when all replicas ran on this machine. */
function hasOnlyFormerMembers(directory: string): boolean {
  const names =
    statSync(directory, { throwIfNoEntry: false })?.isDirectory() === true ? readdirSync(directory) : [];
  return names.length > 0 && names.every((name) => /\.removed-\d+$/.test(name));
}

async function placeholderOf(domain: Domain): Promise<Placeholder | null> {
  return readPlaceholder(await domain.xml('next'));
}

function clusterAt(directory: string): OpenCluster | null {
  return existsSync(join(directory, 'falcon.json')) ? openCluster(directory) : null;
}

function holds(cluster: OpenCluster | null, { uuid }: DomainInfo): boolean {
  return cluster?.config.vm.kind === 'qemu' && cluster.config.vm.hardware?.uuid === uuid;
}

/** Only a cluster that is proven never to have had the VM counts as `interrupted`. Errors: CLUSTER_EXISTS, MIGRATION_REFUSED. */
function standingOf(
  { directory, info }: Job,
  placeholder: Placeholder | null,
): 'new' | 'interrupted' | 'moved' {
  const cluster = clusterAt(directory);
  const isElsewhere = (): boolean => knownVms().some((vm) => holds(clusterAt(vm.directory), info));
  if (cluster === null && placeholder !== null && (placeholder.original === null || isElsewhere()))
    throw new FalconError(
      'MIGRATION_REFUSED',
      `${info.name} was moved into Falcon, and ${directory} is gone`,
    );
  if (cluster === null) return placeholder === null ? 'new' : 'interrupted';
  const steps = cluster.config.nodes.map((node) => readHandover(cluster, node)?.step);
  const isOurs = holds(cluster, info);
  if (isOurs && steps[0] === 'adopting') return 'interrupted';
  if (isOurs && steps.some((step) => step !== undefined))
    throw new FalconError('MIGRATION_REFUSED', 'falcon unprotect was interrupted; run it again');
  if (isOurs && placeholder !== null) return 'moved';
  throw new FalconError('CLUSTER_EXISTS', `${directory}; pass another --dir`);
}

/** The VM has a lock as soon as its cluster exists. */
async function move(job: Job, plan: ProtectPlan): Promise<number> {
  const attempt = { job, plan, wasRunning: (await job.domain.state()) === 'running' };
  const cluster = await orWithdraw(attempt, () =>
    (plan.reboots ? copyAfterShutdown : makeWaiting)(job, plan),
  );
  return withLock(job.directory, lockTerms, async () => {
    if (!plan.reboots) await orWithdraw(attempt, () => copyLive(job, plan, cluster));
    removeHandover(cluster, cluster.config.nodes[0]!);
    return finish(job);
  });
}

async function orWithdraw<Result>(
  { job, plan, wasRunning }: { readonly job: Job; readonly plan: ProtectPlan; readonly wasRunning: boolean },
  step: () => Promise<Result>,
): Promise<Result> {
  try {
    return await step();
  } catch (error) {
    try {
      await withdraw(job);
      if (wasRunning && (await job.domain.state()) === 'off') await job.domain.run('start');
      await plugBack(job.domain, plan.redirections, job.output);
      job.output.say(`${job.info.name} stays under libvirt`);
    } catch (second) {
      job.output.say(`${job.info.name} may be paused or off: run this command again (${messageOf(second)})`);
    }
    throw error;
  }
}

async function copyLive(job: Job, plan: ProtectPlan, cluster: OpenCluster): Promise<void> {
  const { domain, directory, interrupt, output } = job;
  if ((await startCluster(directory, { noWait: true }, { ...output, out: output.say })) !== exitCodes.ok)
    throw new FalconError('MIGRATION_FAILED', 'not all replicas have started');
  const blocking = await blockingDefinition(job, plan);
  const progress = new Progress(output, interrupt);
  const sources = plan.disks.flatMap(({ from }) => ('node' in from ? [from] : []));
  const pid = await moveIn(domain, sources, plan.redirections, cluster, (line) => {
    interrupt.check();
    progress.report(line);
  });
  await domain.libvirt.define(blocking);
  // Otherwise the replica would boot, although the domain still has the guest.
  if (pid === null || (await statusOf(cluster, cluster.config.nodes[0]!.name)).guest.pid !== pid)
    throw new FalconError('MIGRATION_FAILED', "Falcon's QEMU has ended");
}

async function copyAfterShutdown(job: Job, plan: ProtectPlan): Promise<OpenCluster> {
  const { domain, directory } = job;
  // First, so that nobody starts it between the shutdown and the copy.
  await domain.libvirt.define(await blockingDefinition(job, plan));
  using scratch = new Scratch(scratchPlace(directory, plan.spec));
  return await makeWaiting(job, { ...plan, disks: await shutDownWithDisks(job, plan.disks, scratch) });
}

async function makeWaiting({ directory, output }: Job, plan: ProtectPlan): Promise<OpenCluster> {
  const prepare: VmPlan['prepare'] = (place) =>
    writeHandover(place, place.config.nodes[0]!, { step: 'adopting' });
  await makeVm(
    directory,
    plan.spec,
    async (context) => ({ ...(await readFiles(plan, context)), prepare }),
    output,
    { isRehearsed: true },
  );
  rememberVm(directory);
  return openCluster(directory);
}

async function blockingDefinition(
  { domain, directory, info }: Job,
  { disks, machine, spec }: ProtectPlan,
): Promise<string> {
  const original = await domain.xml('next');
  const labels = disks.map(({ label }) => label);
  const file = labels.find((label) => /^\/(?!dev\/)/.test(label));
  const placeholder = {
    ...{
      directory,
      autostart: info.autostart,
      original,
      digest: machine.definition ?? null,
      bridges: spec.bridges,
    },
    ...{ images: file === undefined ? '' : dirname(file), copied: labels.join(', ') },
  };
  return placeholderXml(original, placeholder, null);
}

/** Undoes steps 1 and 2. */
async function withdraw(job: Job): Promise<void> {
  const { domain, directory } = job;
  const cluster = clusterAt(directory);
  const placeholder = await placeholderOf(domain);
  if (cluster === null && placeholder !== null && existsSync(directory) && readdirSync(directory).length > 0)
    job.output.say(`an incomplete copy is left in ${renameAside(directory, `${directory}.interrupted`)}`);
  if (placeholder?.original != null) await domain.libvirt.define(placeholder.original);
  const state = await domain.state();
  if (cluster === null) return state === 'off' ? undefined : removeMirrors(domain);
  if (qemuVmOf(cluster.config).domain !== undefined && state !== 'off') await takeBack(domain);
  const quiet = { out: (): void => undefined, say: (): void => undefined };
  await withLock(directory, lockTerms, () =>
    destroyVm(directory, { without: [], confirm: () => undefined }, quiet),
  );
}

/** Step 4. */
async function finish({ domain, directory, info, interrupt, output }: Job): Promise<number> {
  const cluster = openCluster(directory);
  const definition = await domain.xml('next');
  const placeholder = readPlaceholder(definition)!;
  if ((await domain.state()) !== 'off') await domain.run('destroy');
  if (placeholder.original !== null) {
    await domain.setAutostart(false);
    await domain.libvirt.define(
      placeholderXml(
        definition,
        { ...placeholder, original: null, kept: placeholder.original },
        cluster.config.cluster,
      ),
    );
    const stale = placeholder.copied == null ? '' : `; its old disks are stale: ${placeholder.copied}`;
    output.out(`${info.name} is now in Falcon${stale}`);
  }
  const code = await waitForProtection(cluster, interrupt, output);
  if (!hasMachines(cluster)) output.say(`warning: ${trialNotice}`);
  return code;
}
