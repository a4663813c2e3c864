/** The RDMA demo in the test bed: how it gets there, and the settings that one emulated CPU needs. */
import { spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';

import type { ClusterConfig } from '../../src/api/config/config.js';
import { FalconError, messageOf } from '../../src/lib/errors.js';
import { repositoryRoot } from '../../src/lib/root.js';
import type { RdmaDemoOptions } from './options.js';

const MiB = 1024 * 1024;

/** By the bed's clock. */
export const bedLimitSeconds = 240;

/** Exit codes of cluster/softroce/run that are not those of its command. */
const bedFailures = [123, 124, 125];

/** Runs `program` in the bed with these options, and returns its exit code. Errors: USAGE, START_FAILED. */
export function runInBed(program: string, options: RdmaDemoOptions): number {
  const { slow, logs } = options;
  const variables = {
    RDMA: 'rxe1,rxe2,rxe3',
    QEMU: process.env['QEMU'] ?? '',
    GUEST: process.env['GUEST'] ?? '',
    SEED: options.seed,
    GUESTS: options.guests,
    RELEASE: options.release,
    JSON: Number(options.json),
    LOGS: logs === null ? '' : '/run/softroce-out',
  };
  const bed = [join(repositoryRoot, 'cluster/softroce/run'), '--kvm', '--slow', String(slow)];
  bed.push('--limit', String(bedLimitSeconds * slow));
  for (const [name, value] of Object.entries(variables)) bed.push('--env', `${name}=${value}`);
  if (logs !== null) {
    try {
      mkdirSync(logs, { recursive: true });
    } catch (error) {
      throw new FalconError('USAGE', `LOGS: ${messageOf(error)}`, { cause: error });
    }
    bed.push('--out', logs);
  }
  process.stderr.write(`demo: starting the test bed; one of its seconds lasts ${slow} s\n`);
  const { status, signal, error } = spawnSync(
    'setpriv',
    ['--pdeathsig', 'TERM', ...bed, '--', process.execPath, program],
    { stdio: 'inherit' },
  );
  if (status === null || bedFailures.includes(status))
    throw new FalconError('START_FAILED', `the test bed ended with ${status ?? signal ?? messageOf(error)}`);
  return status;
}

/** An emulated daemon can be silent for longer than the defaults allow. */
export const bedTimeouts = {
  tickMs: 50,
  reportMs: 500,
  handshakeMs: 15_000,
  backupLagMs: 2000,
  checkpointPauseMs: 10_000,
  daemonStartMs: 120_000,
  daemonStopMs: 30_000,
  adminRequestMs: 10_000,
  statusPollMs: 500,
};

/** Three daemons, their guests, the RDMA devices and the client share one emulated CPU. */
export function bedSettings({ poll, log, guard, verbs }: ClusterConfig): Partial<ClusterConfig> {
  return {
    timing: {
      heartbeatMs: 200,
      leaseMs: 1200,
      driftMarginMs: 50,
      electionTimeoutMinMs: 1500,
      electionTimeoutMaxMs: 2200,
      retryMs: 100,
      stallMs: 10_000,
    },
    timeouts: bedTimeouts,
    poll: { ...poll, realtime: false, spinUs: 0 },
    log: { ...log, memoryBytes: 16 * MiB, segmentBytes: 8 * MiB, ringBytes: 2 * MiB },
    guard: { ...guard, logSlowMs: 20_000, silentMs: 30_000 },
    verbs: { ...verbs, timeout: 17, retry: 5 },
  };
}
