/** Bringing a cluster whose VM must not be disturbed to full protection. */
import { verdictOf } from '../../api/admin/protection.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { releaseLock, withLock } from '../../hosts/vm-lock.js';
import { Progress } from '../../lib/progress.js';
import { exitCodes } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs } from '../../lib/time.js';
import { healthLine, healthOf } from '../observe/health.js';
import { syncStatus } from '../observe/wait-reasons.js';
import type { Output } from '../output.js';
import { answered, fetchAll, primaryOf } from '../replicas.js';
import { startCluster } from './start.js';

/** Starts the replicas that do not run, and waits while a sync is under way. Returns an exit code. Errors: INTERRUPTED. */
export async function waitForProtection(
  cluster: OpenCluster,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  await withLock(cluster.directory, { needs: 'any' }, () => startMissing(cluster, output));
  await releaseLock();
  const progress = new Progress(output, interrupt);
  const { primaryWaitMs, pollMs } = boundsOf(cluster);
  for (let busyAt = monotonicMs(); ; await interrupt.pause(pollMs)) {
    interrupt.check();
    const rows = await fetchAll(cluster);
    const primary = primaryOf(rows);
    const verdict = primary && verdictOf(primary);
    const sync = syncStatus(primary);
    if (sync !== null || verdict?.outage === 'booting') busyAt = monotonicMs();
    const done =
      verdict !== null &&
      verdict.serving &&
      verdict.tolerated === verdict.designed &&
      primary?.starting !== true;
    const line = healthLine(healthOf(cluster, rows));
    if (done || monotonicMs() - busyAt > primaryWaitMs) {
      output.out(line);
      return done ? exitCodes.ok : exitCodes.failure;
    }
    progress.report(sync ?? line);
  }
}

async function startMissing(cluster: OpenCluster, { say }: Output): Promise<void> {
  const running = answered(await fetchAll(cluster)).map(({ node }) => node);
  const missing = cluster.config.nodes.map(({ name }) => name).filter((name) => !running.includes(name));
  for (const node of running.length === 0 ? [null] : missing)
    await startCluster(cluster.directory, { node, noWait: true }, { out: say, say });
}
