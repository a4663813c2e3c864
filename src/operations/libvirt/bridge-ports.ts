/** A running guest moves to another QEMU only when that QEMU's taps forward. With STP, its clients would otherwise wait. */
import { SpanningTree } from '../../adapters/host/spanning-tree.js';
import type { Report } from '../../adapters/libvirt/migration.js';
import type { ClusterConfig } from '../../api/config/config.js';
import { cardsOf } from '../../api/config/vm-config.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';

const stp = new SpanningTree();

const waitingFor = (port: string): string => `waiting for the bridge's spanning tree (STP): ${port}`;

/** Errors: MIGRATION_FAILED, those of `report`. */
export async function awaitReplicaPorts({ vm }: ClusterConfig, report: Report): Promise<void> {
  const taps = cardsOf(vm).map(({ tap }) => tap);
  if (await stp.awaitForwarding(taps, (port) => report(waitingFor(port)))) return;
  const port = stp.blockedPort(taps);
  if (port !== null) throw new FalconError('MIGRATION_FAILED', `STP blocks the VM's network: ${port}`);
}

/**
 * For a domain that libvirt is starting. After a timeout the move goes ahead, so that a VM can always be
 * handed back. Errors: those of `report`.
 */
export async function awaitDomainPorts({ vm }: ClusterConfig, report: Report): Promise<void> {
  const macs = cardsOf(vm).flatMap(({ tap, mac }) => (stp.governs(tap) ? [mac] : []));
  const taps = (): string[] =>
    macs.flatMap((mac) => stp.tapOfNic(mac) ?? []).filter((tap) => stp.governs(tap));
  const areJoined = (): boolean => {
    if (macs.length > 0) report("waiting for the domain's taps");
    return taps().length === macs.length;
  };
  await waitUntil(areJoined, { timeoutMs: bounds.forwardingWaitMs, everyMs: bounds.pollMs });
  await stp.awaitForwarding(taps(), (port) => report(waitingFor(port)));
}
