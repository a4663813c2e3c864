/** Two servers with RDMA, and a witness without a device. */
import assert from 'node:assert/strict';

import { failSwitch } from '../faults/gray-faults.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { bounds } from '../../src/lib/bounds.js';
import type { FabricCluster, Step } from '../support/fabric-cluster.js';

/** Waits until `node` is connected to `peer` over that fabric, and, if given, at that address. */
export function uses(
  made: FabricCluster,
  node: string,
  peer: string,
  fabric: string,
  at = /./,
): Promise<void> {
  const isConnected = ({ peers }: ReplicaStatus): boolean => {
    const { state, paths = [] } = peers.find(({ name }) => name === peer)!;
    const active = paths.find((path) => path.state === 'active');
    return state === 'up' && active?.fabric === fabric && at.test(active.to);
  };
  // Each failure of a pair, in whichever step, doubles the time before it returns to RDMA.
  const holdDownMs = fabric === 'verbs' ? bounds.pathHoldMaxMs : 0;
  return made.becomes(node, `connected to ${peer} by ${fabric} at ${at}`, isConnected, holdDownMs);
}

/** `rdmaCable`: of h1. */
export async function witnessSteps(
  step: Step,
  made: FabricCluster,
  rdmaCable: (state: 'on' | 'off') => void,
): Promise<void> {
  const [replication, lan] = [/^10\.77\.0\./, /^10\.77\.254\./];
  let view = 0;
  await step('two servers use verbs, and reach their witness by tcp', async () => {
    await uses(made, 'h2', 'h1', 'verbs');
    for (const server of ['h1', 'h2']) await uses(made, 'h3', server, 'tcp', replication);
    made.keepAsking();
    await made.goesOn();
    ({ view } = await made.primary());
  });

  await step('the servers fall back to their LAN when RDMA and its network fail', async () => {
    rdmaCable('off');
    const repair = failSwitch(made.live.place.config.cluster.slice(-8));
    await uses(made, 'h2', 'h1', 'tcp', lan);
    await made.goesOn();
    repair();
    rdmaCable('on');
    await uses(made, 'h2', 'h1', 'verbs');
    await made.goesOn();
    assert.equal((await made.primary()).view, view, 'nobody was elected');
    await made.rest();
  });
}
