/** What an import shows before it copies anything: its plan for `--check`, and the losses that need consent. */
import type { ClusterConfig } from '../../api/config/config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { Differences } from '../../import/differences.js';
import { isTpm } from '../../lib/disks.js';
import type { Output } from '../output.js';
import { type LossConsent, requireConsent } from './losses.js';

export interface Review {
  /** Only the plan is printed. */
  readonly check: boolean;
  /** null: the VM is a new one, which has nothing to lose. */
  readonly consent: LossConsent | null;
}

/** Errors: those of requireConsent. */
export async function reviewImport(
  config: ClusterConfig,
  differences: Differences,
  { check, consent }: Review,
  output: Output,
): Promise<void> {
  if (check) for (const line of [...describeImport(config), ...differences.lines()]) output.out(line);
  if (consent !== null) await requireConsent(differences, [], consent, output);
  if (check) output.out(`the VM can be ${consent === null ? 'created' : 'imported'}`);
}

function describeImport(config: ClusterConfig): string[] {
  const { domain, hardware, cpus, memoryMiB, firmware, disks, mac, moreCards } = qemuVmOf(config);
  const macs = [mac, ...moreCards.map((card) => card.mac)];
  const machine = domain?.machineType ?? hardware?.machine;
  const boot = { kernel: 'its own kernel', bios: 'BIOS', uefi: 'UEFI' }[firmware];
  return [
    `machine: ${machine}, ${cpus} vCPU${cpus === 1 ? '' : 's'}, ${memoryMiB} MiB, ${boot}`,
    ...disks.map((disk) => (isTpm(disk) ? 'copy: the TPM' : `copy: disk ${disk.name}, ${disk.sizeMiB} MiB`)),
    ...config.nodes[0]!.bridges.map((port, index) => `network: ${macs[index]} on ${port}`),
  ];
}
