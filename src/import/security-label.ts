/** What becomes of a domain's <seclabel>, for the plans of falcon protect and falcon import. */
import type { Differences } from './differences.js';

const models = new Map([
  ['apparmor', "libvirt's AppArmor profile"],
  ['selinux', "libvirt's SELinux label"],
]);

/** `attribute`: of the element. */
export function noteSecurityLabel(
  attribute: (name: string) => string | null,
  differences: Differences,
): void {
  const model = attribute('model') ?? '';
  const label = model === '' ? '<seclabel>' : `<seclabel model='${model}'>`;
  const lost = attribute('type') === 'none' || model === 'none' ? undefined : models.get(model);
  const replacement =
    model === 'dac'
      ? 'QEMU runs as a user of its own'
      : "Landlock confines QEMU to the VM's files and devices, on hosts whose kernel has it";
  differences.changed(`${label}: ${replacement}${lost === undefined ? '' : `; this replaces ${lost}`}`);
}
