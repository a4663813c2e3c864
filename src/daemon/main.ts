#!/usr/bin/env node
/** falcond: one replica of one virtual machine. */
import { fstatSync } from 'node:fs';
import { getSystemErrorName, inspect, parseArgs } from 'node:util';
import { type Logger, pino } from 'pino';

import { loadNative } from '../adapters/addon/native.js';
import { committedLayout } from '../adapters/disks/redo-log.js';
import { type Cluster, keepLastGood, loadCluster, nodeNamed, nodePaths } from '../api/directory/cluster.js';
import { storeLayout } from '../api/directory/disk-layout.js';
import { useTimeouts } from '../api/config/timeouts.js';
import { hasGuest } from '../api/host/lifecycle.js';
import { bounds } from '../lib/bounds.js';
import { excludeMemoryFromCores } from '../lib/core-filter.js';
import { asFalconError, exitCodes, FalconError, formatError, messageOf } from '../lib/errors.js';
import { BoundedLog } from '../lib/log-file.js';
import { requireNodeJs } from '../lib/node-version.js';
import { routeUncaughtErrors } from '../lib/side-job.js';
import { Beacon } from './beacon/beacon.js';
import { lockNode, startDaemon } from './daemon.js';
import { exitStatusOf } from './exit-status.js';
import { rewire } from './setup/rewire.js';
import { Signals } from './signals.js';

const help = `usage: falcond --dir DIR --node NAME

Runs the replica NAME of the cluster in DIR until SIGTERM, SIGINT or "falcon down". Log records go to standard
output, one JSON object a line. If that is a file, SIGHUP opens it anew by its name. Usually started by
cluster/launch.

Environment: FALCON_LOG_LEVEL (debug, info, warn, error).`;

interface CommandLine {
  readonly dir?: string | undefined;
  readonly node?: string | undefined;
  readonly help?: boolean | undefined;
}

function parseCommandLine(): CommandLine {
  const options = {
    dir: { type: 'string' },
    node: { type: 'string' },
    help: { type: 'boolean', short: 'h' },
  } as const;
  try {
    return parseArgs({ options, strict: true }).values;
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error));
  }
}

async function main(): Promise<number> {
  const signals = new Signals();
  routeUncaughtErrors(crash);
  const values = parseCommandLine();
  if (values.help === true) {
    process.stdout.write(`${help}\n`);
    return exitCodes.ok;
  }
  if (values.dir === undefined || values.node === undefined)
    throw new FalconError('USAGE', 'needs --dir and --node (see --help)');
  requireNodeJs();
  excludeMemoryFromCores('self');
  const cluster = loadCluster(values.dir);
  useTimeouts(cluster.config);
  const node = nodeNamed(cluster.config, values.node);
  keepLastGood(cluster);
  const log = new BoundedLog(1, bounds.daemonLogMaxBytes);
  const logger = pino({ base: { node: node.name }, level: process.env['FALCON_LOG_LEVEL'] ?? 'info' }, log);
  log.onDropped = (bytes) => logger.warn(`${bytes} bytes of this log could not be written`);
  process.once('exit', () => log.flushNow());
  signals.onHangUp(() => void reopen(log, logger));
  // The reason for the end is the log's last line.
  const error = await runReplica(cluster, node.name, logger, signals)
    .catch(asFalconError)
    .finally(() => log.flushed());
  if (error === null) {
    logger.info('falcond stops');
    return exitCodes.ok;
  }
  process.stderr.write(`${formatError(error, 'falcond')}\n`);
  const isUnit = process.env['SYSTEMD_EXEC_PID'] === String(process.pid);
  return exitStatusOf(error, { isUnit, leavesGuest: hasGuest(cluster, node.name) });
}

/** As Node.js does for an uncaught error: nothing more runs on a state that may be broken. */
function crash(error: unknown): never {
  process.stderr.write(`${inspect(error)}\n`);
  process.exit(exitCodes.failure);
}

/** Until it stops for good. A new shape of the VM restarts it within this process, which may have no supervisor. */
async function runReplica(
  first: Cluster,
  name: string,
  logger: Logger,
  signals: Signals,
): Promise<FalconError | null> {
  lockNode(first, nodeNamed(first.config, name));
  const beacon = new Beacon(nodePaths(first.directory, name).directory, (text) => logger.warn(text));
  // A crash may have interrupted a revert after its commit.
  const layout = committedLayout(nodePaths(first.directory, name).directory);
  if (layout !== null) storeLayout(first.directory, name, layout);
  for (let cluster = layout === null ? first : loadCluster(first.directory); ;) {
    const daemon = await startDaemon(cluster, nodeNamed(cluster.config, name), logger, beacon);
    signals.onStop(() => daemon.stop());
    const error = await daemon.ended;
    if (error !== null || !daemon.restarts() || signals.stopping) return error;
    const before = cluster.config;
    cluster = loadCluster(cluster.directory);
    await rewire(before, cluster, name);
  }
}

/** Standard error follows standard output, because fatal errors are printed there. */
async function reopen(log: BoundedLog, logger: Logger): Promise<void> {
  const { redirect } = loadNative();
  const outputs = sameFile(1, 2) ? [1, 2] : [1];
  try {
    await log.reopen((file) => {
      for (const to of outputs) {
        const errno = redirect(file, to);
        if (errno !== 0) throw new Error(`descriptor ${to}: ${getSystemErrorName(-errno)}`);
      }
    });
    logger.info('SIGHUP: logging continues in this file');
  } catch (error) {
    logger.error(`SIGHUP: the log file cannot be reopened: ${messageOf(error)}`);
  }
}

function sameFile(one: number, other: number): boolean {
  const [a, b] = [fstatSync(one), fstatSync(other)];
  return a.dev === b.dev && a.ino === b.ino;
}

try {
  process.exitCode = await main();
} catch (error) {
  const failure = asFalconError(error);
  process.stderr.write(`${formatError(failure, 'falcond')}\n`);
  process.exitCode = failure.exit;
}
// Whatever still holds the loop open (a connection in its last moments) must not keep a dead replica around.
setTimeout(() => process.exit(), 500).unref();
