/** Whether a host confines QEMU and swtpm to their VM's files. */
import type { HostFacts } from '../../adapters/host-facts.js';
import type { Unconfined } from '../../adapters/qemu/confinement.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { Checks } from '../../lib/finding.js';

const remedies: Readonly<Record<Unconfined['cause'], string>> = {
  kernel:
    "boot a kernel with Landlock: update it (RHEL 9.6 has it), or add landlock to its lsm= list; in a container, allow Landlock's system calls",
  launcher: 'reinstall the package, or run make build',
  preload: 'unset LD_PRELOAD',
  program: 'leave vm.qemu unset, or name a binary that cluster/qemu/build has made',
};

/** Nothing for a host that runs no QEMU. */
export function qemuConfinementChecks(
  { unconfined }: Pick<HostFacts, 'unconfined'>,
  config: ClusterConfig | null,
  node: NodeConfig | null,
): Checks {
  if (node?.vm === false || config?.vm.kind === 'none') return {};
  if (unconfined === null) return { confinement: ['good', 'Landlock'] };
  const found = `QEMU runs unconfined, and can open all that any user can: ${unconfined.detail}`;
  return { confinement: ['warning', found, remedies[unconfined.cause]] };
}
