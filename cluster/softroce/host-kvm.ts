/** Decides whether KVM guests run on this host or in the test bed. */
import { hasKvm, whyItDoesNotBoot } from '../../src/adapters/qemu/accelerator.js';
import type { KernelFiles } from '../../src/adapters/qemu/guest-files.js';
import { oneEmulated } from '../../src/adapters/qemu/qemu-arguments.js';
import { FalconError } from '../../src/lib/errors.js';

/**
 * Whether the host's own KVM boots this kernel; some VMs have a /dev/kvm that cannot.
 * FALCON_KVM=host or FALCON_KVM=bed gives the answer without a trial.
 */
export async function hostKvmWorks(files: KernelFiles): Promise<boolean> {
  const chosen = process.env['FALCON_KVM'] ?? '';
  if (chosen === 'host' || chosen === 'bed') return chosen === 'host';
  if (chosen !== '') throw new FalconError('USAGE', `FALCON_KVM must be host or bed, not ${chosen}`);
  if (!hasKvm()) return false;
  return (await whyItDoesNotBoot({ ...oneEmulated, ...files, accelerator: 'kvm', memoryMiB: 256 })) === null;
}
