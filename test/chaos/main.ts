/** `make chaos`: creates a cluster, lets the operator work on it, reports, and removes it. */
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { type ClusterPlace, writeConfig } from '../../src/api/directory/cluster.js';
import { asFalconError, exitCodes, FalconError, formatError, messageOf } from '../../src/lib/errors.js';
import { monotonicMs } from '../../src/lib/time.js';
import { unmountVolumes, whyNoVolumes } from '../faults/volumes.js';
import { Clients } from './clients.js';
import { Cluster } from './cluster.js';
import { monitor } from './monitor.js';
import { operate } from './operator.js';
import { help, type Options, parseOptions } from './options.js';
import { keepLogs, reportLines, reportOf } from './report.js';
import { RunState, StepAborted } from './run-state.js';
import type { Testbed } from './step.js';

/** Any error is a violation, unless a signal caused it. */
async function judged(run: RunState, work: () => Promise<void>): Promise<void> {
  try {
    await work();
  } catch (error) {
    const isKnown = error instanceof StepAborted && run.checker.violations.length > 0;
    if (!isKnown && run.interrupt.signal === null) run.checker.violations.push(messageOf(error));
  }
}

async function exercise(bed: Testbed, options: Options): Promise<void> {
  const { run, cluster, clients } = bed;
  const finished = new AbortController();
  const monitoring = monitor(cluster, run, finished.signal);
  await judged(run, async () => {
    await cluster.falcon('up');
    await clients.connectAfterBoot();
    await operate(bed, options);
  });
  finished.abort();
  await monitoring;
  const statuses = await cluster.statuses();
  await clients.close();
  await judged(run, () => cluster.destroy());
  if (options.logs === null && run.checker.violations.length === 0) return;
  const logs = options.logs ?? mkdtempSync(join(tmpdir(), 'falcon-chaos-logs-'));
  keepLogs(cluster.directory, logs, run.timeline, statuses);
  run.announce(`the logs are in ${logs}`);
}

function makeWitness({ directory, config }: ClusterPlace): void {
  const nodes = config.nodes.map((node, index) => (index === 2 ? { ...node, vm: false } : node));
  writeConfig(directory, { ...config, nodes });
}

async function main(options: Options): Promise<number> {
  const { guest, backups } = options;
  const ownVolumes = options.actions.some(({ needsVolumes }) => needsVolumes);
  const obstacle = ownVolumes ? whyNoVolumes() : null;
  if (obstacle !== null)
    throw new FalconError('USAGE', `${obstacle}: choose ACTIONS without those on volumes`);
  const image = guest.build();
  const startedMs = monotonicMs();
  const run = new RunState();
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'falcon-chaos-')));
  run.announce(`VM=${guest.name} BACKUPS=${backups} SEED=${options.seed} SECONDS=${options.seconds}`);
  await judged(run, async () => {
    const cluster = new Cluster(join(directory, 'c'), run, ownVolumes);
    await cluster.falcon(guest.createdBy, [
      ...image,
      '--fabric',
      'tcp',
      '--lan',
      'learn',
      '--backups',
      backups,
    ]);
    if (options.witness) makeWitness(cluster.place);
    for (const node of cluster.present) cluster.provideVolumes(node);
    const clients = new Clients(cluster, guest.workloads, run);
    await exercise({ run, cluster, clients, guest, scratch: join(directory, 'scratch') }, options);
  });
  unmountVolumes(directory);
  rmSync(directory, { recursive: true, force: true });
  run.interrupt.dispose();
  const report = reportOf(run.checker, options, monotonicMs() - startedMs);
  if (report.ok) run.interrupt.check();
  else process.stdout.write(`${run.timeline.join('\n')}\n\n`);
  process.stdout.write(`${reportLines(report).join('\n')}\n`);
  if (options.json) process.stdout.write(`${JSON.stringify(report)}\n`);
  return report.ok ? exitCodes.ok : exitCodes.failure;
}

try {
  if (process.argv[2] === '--help') process.stdout.write(`${help}\n`);
  else if (process.argv.length > 2)
    throw new FalconError('USAGE', 'options are NAME=VALUE variables; see --help');
  else process.exitCode = await main(parseOptions(process.env));
} catch (error) {
  process.stderr.write(`${formatError(error, 'chaos')}\n`);
  process.exitCode = asFalconError(error).exit;
}
