/** A new identity for a restored VM, so that it can run beside its original. */
import { randomUUID } from 'node:crypto';

import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import type { DomainMachine, Settings } from '../../lib/domain.js';
import { randomMac } from './import-devices.js';

export interface CloneParams {
  /** Of the first NIC; null: that of the original. */
  readonly address: { readonly address: string; readonly prefix: number } | null;
  /** For its cloud-init seed; null and empty: those of the original. */
  readonly gateway: string | null;
  readonly dns: readonly string[];
}

/** `name`: for libvirt. With an address of its own, the clone cannot use any of the original's. */
export function cloneOf(
  vm: QemuVmConfig,
  name: string,
  { address }: Pick<CloneParams, 'address'>,
): QemuVmConfig {
  const macs = new Map(cardsOf(vm).map(({ mac }) => [mac, randomMac()]));
  const uuid = randomUUID();
  return {
    ...vm,
    mac: macs.get(vm.mac)!,
    moreCards: vm.moreCards.map((card) => ({
      ...card,
      mac: macs.get(card.mac)!,
      address: address === null ? card.address : null,
    })),
    ...(address && { ...address, moreAddresses: [] }),
    ...(vm.hardware && { hardware: { ...vm.hardware, uuid } }),
    ...(vm.domain && { domain: clonedDomain(vm.domain, { name, uuid, macs }) }),
  };
}

interface Identity {
  readonly name: string;
  readonly uuid: string;
  /** By the original's. */
  readonly macs: ReadonlyMap<string, string>;
}

/** The stored XML names the original's files and host devices, so a clone that is handed to libvirt gets a new definition. */
function clonedDomain(domain: DomainMachine, { name, uuid, macs }: Identity): DomainMachine {
  const withMac = (device: Settings): Settings => {
    const mac = macs.get(String(device['mac']));
    return mac === undefined ? device : { ...device, mac };
  };
  return {
    ...domain,
    name,
    definition: undefined,
    devices: domain.devices.map(withMac),
    added: domain.added?.map(withMac),
    smbios: domain.smbios?.map((table) => ('uuid' in table ? { ...table, uuid } : table)),
  };
}
