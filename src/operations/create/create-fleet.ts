/** Creating the manager of a fleet: a cluster without a VM. */
import { type ClusterSpec, describeCluster, makeCluster, rehearseEmpty, settleCluster } from './create.js';
import type { Output } from '../output.js';

/** No client waits for the manager, so it can be slow and leave the CPUs to guests. */
const calm = {
  timing: {
    ...{ heartbeatMs: 100, leaseMs: 1000, driftMarginMs: 50, retryMs: 200, stallMs: 2000 },
    ...{ electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000 },
  },
  poll: { mode: 'adaptive', spinUs: 0, realtime: false },
  log: { memoryBytes: 16 << 20, ringBytes: 4 << 20, segmentBytes: 16 << 20, retainBytes: 64 << 20 },
} as const;

/** Errors: those of describeCluster and makeCluster. */
export async function createFleet(directory: string, spec: ClusterSpec, output: Output): Promise<void> {
  const described = await describeCluster({ ...spec, settings: { fleet: true, ...calm } }, null, output);
  const config = await settleCluster(directory, described, spec, output);
  await rehearseEmpty(directory, config, output);
  await makeCluster(directory, config, output);
}
