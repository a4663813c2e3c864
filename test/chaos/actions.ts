/** Everything that the random operator can do, through the real CLI. */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import { writeConfig } from '../../src/api/directory/cluster.js';
import type { EventRecord } from '../../src/api/admin/events.js';
import type { DiskCheckResult } from '../../src/api/admin/scrub-status.js';
import { answered } from '../../src/operations/replicas.js';
import { exitCodes } from '../../src/lib/errors.js';
import { administrationActions } from './administration.js';
import { backup } from './backup.js';
import type { Cluster } from './cluster.js';
import { faultActions } from './faults.js';
import { backupFsyncAction } from './host-reboots.js';
import { limits } from './limits.js';
import { overlapAction } from './overlaps.js';
import { changeMemory, downAndUp, poweroff, reboot, restartByCommand } from './power.js';
import { pathActions } from './paths.js';
import { sharedCauseActions } from './shared-causes.js';
import type { Action, Step } from './step.js';

const sectorsPerMiB = 2048;

async function inspect({ cluster, someMember }: Step): Promise<void> {
  await cluster.falcon('serves', ['--node', someMember]);
  for (const name of ['status', 'events', 'divergence', 'config check', 'config show'])
    await cluster.falcon(name);
}

/** All hosts share one disk, whose fsyncs can be slow without an injected fault. Such a host is refused as a successor. */
async function mendSlowLogs({ cluster }: Step): Promise<void> {
  const lines = (await cluster.falcon('events', ['--json'])).split('\n').filter((line) => line !== '');
  const events = lines.map((line) => JSON.parse(line) as EventRecord);
  for (const node of cluster.present) {
    const own = events.filter((event) => event.node === node);
    const last = own.findLast(({ source, decision }) => source === 'log disk' || decision === 'mend');
    if (last?.source === 'log disk') await report(cluster, node, 'mended');
  }
}

async function transferLeader(step: Step): Promise<void> {
  const { cluster, random, someBackup } = step;
  await mendSlowLogs(step);
  await cluster.falcon('transfer-leader', random.chance(0.7) ? ['--to', someBackup] : []);
}

/** Nothing damages a disk here, so a difference is a replication fault, even if the command repairs it. */
async function verifyDisks({ cluster }: Step): Promise<void> {
  const output = await cluster.falcon('verify --disks', ['--json']);
  const { results } = JSON.parse(output) as { results: DiskCheckResult[] };
  if (results.some(({ pages }) => pages > 0)) throw new Error(`the replicas' disks differ: ${output}`);
}

async function resizeDisk({ cluster, clients, primary, run }: Step): Promise<void> {
  const sizeMiB = (primary.hardware?.disks[0] ?? 0) + 8;
  await cluster.falcon('disk resize', ['--size', `${sizeMiB}M`]);
  const hasGrown = async (): Promise<boolean> =>
    Number(await clients.shell('cat /sys/block/vda/size')) === sizeMiB * sectorsPerMiB;
  await run.until(`the guest to see a disk of ${sizeMiB} MiB`, hasGrown, limits.retryMs);
}

/** Toggles a setting that changes through the log between its default and one millisecond more. */
async function reload({ cluster }: Step): Promise<void> {
  const { config } = cluster.place;
  const timing = { ...config.timing, electionTimeoutMaxMs: config.timing.electionTimeoutMaxMs ^ 1 };
  writeConfig(cluster.directory, { ...config, timing });
  await cluster.falcon('reload');
}

async function reloadWithRestart({ cluster }: Step): Promise<void> {
  const { config } = cluster.place;
  const guard = { ...config.guard, correctedMax: config.guard.correctedMax ^ 1 };
  writeConfig(cluster.directory, { ...config, guard });
  await cluster.falcon('reload --restart');
}

/** The operator starts it again after another action. */
async function stopMember({ cluster, someMember }: Step): Promise<void> {
  await cluster.falcon('down --node', [someMember]);
  cluster.absent = someMember;
}

/** Adds a member, and removes one of the same kind. */
async function exchangeMember({ cluster, clients, someMember }: Step): Promise<void> {
  await cluster.falcon('member add');
  await clients.progress();
  await cluster.falcon('member remove', ['--node', someMember]);
}

/** A witness takes the place of a member with a guest, or gives it back. */
async function toggleWitness({ cluster, clients, someMember }: Step): Promise<void> {
  const { witness } = cluster;
  await cluster.falcon(witness === null ? 'member add --witness' : 'member add');
  await clients.progress();
  await cluster.falcon('member remove', ['--node', witness ?? someMember]);
}

async function report(cluster: Cluster, node: string, severity: string): Promise<void> {
  await cluster.falcon('report', ['--node', node, '--severity', severity, '--detail', 'chaos']);
}

async function reportRecoverable({ cluster, primary }: Step): Promise<void> {
  await report(cluster, primary.node, 'recoverable');
  await cluster.primaryWith('another primary', ({ node }) => node !== primary.node);
  await report(cluster, primary.node, 'mended');
}

async function reportFatal({ cluster, clients, run, scratch, someMember }: Step): Promise<void> {
  const member = ['--node', someMember];
  run.checker.faultBegan('fatal hardware event');
  await report(cluster, someMember, 'fatal');
  await run.until(`the guest of ${someMember} to freeze`, async () =>
    answered(await cluster.statuses()).some(
      ({ node, guest }) => node === someMember && guest.state === 'frozen',
    ),
  );
  await clients.progress();
  const core = join(scratch, 'core');
  await cluster.falcon('dump', [...member, '--to', core]);
  if (statSync(core).size === 0) throw new Error('the dump is empty');
  await report(cluster, someMember, 'mended');
  await cluster.falcon('discard', member);
}

/** A service that has open requests and responds to nobody looks hung, and is not. */
async function operateInSilence(step: Step): Promise<void> {
  const { cluster, clients, random, run } = step;
  await clients.whileOnlyWaiting(async () => {
    await run.interrupt.pause(random.below(limits.silenceMs));
    const primary = await cluster.settled();
    await cluster.falcon('sync', [
      '--node',
      random.pick(cluster.guests.filter((node) => node !== primary.node)),
    ]);
    await backup(step);
    await mendSlowLogs(step);
    await cluster.falcon('transfer-leader');
    await cluster.settled();
  });
}

export const onlyWaitingAction: Action = {
  name: 'only-waiting',
  lowersTolerance: true,
  perform: operateInSilence,
};
export const verifyDisksAction: Action = { name: 'verify-disks', perform: verifyDisks };
export const rebootAction: Action = {
  name: 'reboot',
  lowersTolerance: true,
  worksDegraded: true,
  perform: reboot,
};

export const actions: readonly Action[] = [
  { name: 'inspect', worksDegraded: true, perform: inspect },
  { name: 'doctor', perform: ({ cluster }) => cluster.falcon('doctor') },
  { name: 'boot-refused', perform: ({ cluster }) => cluster.falcon('boot', ['--yes'], exitCodes.refused) },
  {
    name: 'recover-refused',
    // After a death, the survivors could be too few for a moment.
    lowersTolerance: true,
    perform: ({ cluster, someMember }) =>
      cluster.falcon('recover', ['--from', someMember, '--yes'], exitCodes.refused),
  },
  { name: 'transfer-leader', worksDegraded: true, perform: transferLeader },
  {
    name: 'sync',
    worksDegraded: true,
    perform: ({ cluster, someBackup }) => cluster.falcon('sync', ['--node', someBackup]),
  },
  {
    name: 'sync-whole',
    perform: ({ cluster, someBackup }) => cluster.falcon('sync --whole', ['--node', someBackup]),
  },
  { name: 'verify', perform: ({ cluster }) => cluster.falcon('verify') },
  verifyDisksAction,
  { name: 'backup', worksDegraded: true, perform: backup },
  { name: 'disk-resize', perform: resizeDisk },
  { name: 'reload', perform: reload },
  { name: 'reload-restart', lowersTolerance: true, perform: reloadWithRestart },
  { name: 'restart', lowersTolerance: true, perform: ({ cluster }) => cluster.falcon('restart') },
  {
    name: 'restart-node',
    lowersTolerance: true,
    perform: ({ cluster, someMember }) => cluster.falcon('restart --node', [someMember]),
  },
  { name: 'down-node', lowersTolerance: true, perform: stopMember },
  {
    name: 'member-replace',
    lowersTolerance: true,
    perform: ({ cluster, someMember }) => cluster.replace(someMember),
  },
  { name: 'member-add-remove', lowersTolerance: true, perform: exchangeMember },
  { name: 'witness', lowersTolerance: true, perform: toggleWitness },
  { name: 'report-recoverable', lowersTolerance: true, perform: reportRecoverable },
  { name: 'report-fatal', lowersTolerance: true, perform: reportFatal },
  rebootAction,
  { name: 'falcon-reboot', lowersTolerance: true, perform: changeMemory },
  { name: 'falcon-reset', lowersTolerance: true, perform: (step) => restartByCommand(step, 'reset') },
  { name: 'poweroff', lowersTolerance: true, perform: poweroff },
  { name: 'down', lowersTolerance: true, perform: (step) => downAndUp(step, 'down') },
  { name: 'down-force', lowersTolerance: true, perform: (step) => downAndUp(step, 'down --force') },
  onlyWaitingAction,
  overlapAction,
  ...faultActions,
  backupFsyncAction,
  ...sharedCauseActions,
  ...administrationActions,
  ...pathActions,
];
