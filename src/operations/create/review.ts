/** What an import shows before it copies anything: its plan for `--check`, and the losses that need consent. */
import type { ClusterConfig } from '../../api/config/config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { Differences } from '../../import/differences.js';
import { isTpm } from '../../lib/disks.js';
import { oneLine } from '../../lib/one-line.js';
import { Findings, refuseObstacles } from './findings.js';
import type { Output } from '../output.js';

export interface Review {
  /** Only the plan is printed. */
  readonly check: boolean;
  /** The losses that the operator accepts, by name. */
  readonly drop: readonly string[];
  /** Asks for consent, and throws without it. null: there is no terminal, so losses are only announced. */
  readonly confirm: (() => Promise<void>) | null;
  /** For the last line of a check. */
  readonly outcome?: 'imported' | 'created';
}

/** Errors: MIGRATION_REFUSED from a check that finds a loss, those of `confirm`. */
export async function reviewImport(
  config: ClusterConfig,
  differences: Differences,
  { check, drop, confirm, outcome = 'imported' }: Review,
  output: Output,
): Promise<void> {
  const findings = new Findings(true, drop);
  for (const { name, what } of differences.losses) findings.loss(name, what);
  const { obstacles } = findings;
  if (check) {
    for (const line of [...describeImport(config), ...differences.lines()]) output.out(line);
    refuseObstacles(obstacles, output);
    return output.out(`the VM can be ${outcome}`);
  }
  for (const { what, remedy } of obstacles) output.say(oneLine(`warning: ${what}: ${remedy}`));
  if (obstacles.length > 0) await confirm?.();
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
