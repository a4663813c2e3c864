/** Fits a definition to the QEMU of this host's libvirt. RHEL's has only its own machine types, and an older one lacks Falcon's. */
import { existsSync } from 'node:fs';

import { type DomainXml, remove } from '../../adapters/libvirt/domain-xml.js';
import type { Libvirt } from '../../adapters/libvirt/virsh.js';

export interface TypeChange {
  readonly from: string;
  readonly to: string;
}

/**
 * Gives `xml` this host's default type of the same chipset if its QEMU lacks the one named. libvirt runs the emulator to find
 * that out, so a definition from another host must have been filtered. null: the type stays. Errors: LIBVIRT_FAILED.
 */
export async function fitMachineType(
  libvirt: Pick<Libvirt, 'hostPath' | 'machineType'>,
  xml: DomainXml,
): Promise<TypeChange | null> {
  const named = xml.find('devices', 'emulator');
  // Debian and RHEL have it in different places. Without the element, libvirt takes its own.
  if (named !== undefined && !existsSync(libvirt.hostPath(named.textContent ?? ''))) remove(named);
  const emulator = xml.find('devices', 'emulator')?.textContent ?? null;
  const type = xml.find('os', 'type');
  const from = type?.getAttribute('machine') ?? null;
  if (type === undefined || from === null) return null;
  const isKnown = await libvirt.machineType(from, emulator).then(
    () => true,
    () => false,
  );
  if (isKnown) return null;
  const to = await libvirt.machineType(from.includes('q35') ? 'q35' : 'pc', emulator);
  type.setAttribute('machine', to);
  return { from, to };
}
