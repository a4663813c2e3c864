/** Discards a guest that is frozen, or that waits for its daemon. */
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { falconCommand } from '../../lib/shell.js';
import type { Output } from '../output.js';

/** `force`: also a paused guest, which may have the VM's only memory. Errors: GUEST_WRONG_STATE, DAEMON_UNREACHABLE. */
export async function discardGuest(
  cluster: OpenCluster,
  node: string,
  force: boolean,
  output: Output,
): Promise<void> {
  const host = cluster.host(node);
  if (force && (await host.fate()).orphan === true) {
    await host.stop({ when: 'orphan' });
    const up = falconCommand('up', cluster.directory, '--node', node);
    return output.out(`the guest of ${node} is discarded, and its replica is stopped. Run: ${up}`);
  }
  await host.ask('discard', force ? { force } : {});
  output.out(force ? `the guest of ${node} is discarded` : `${node} will be resynced`);
}
