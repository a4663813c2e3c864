/** Refuses a VM that the release on one of its hosts could not read. */
import type { ClusterConfig } from '../../api/config/config.js';
import { parsePort } from '../../lib/bridge-port.js';
import { qxlBytesOf } from '../../lib/domain.js';
import { FalconError } from '../../lib/errors.js';
import { isUbuntuMachine } from '../../lib/machine-types.js';

/** The hosts with a release before 0.2.0, and those with one before 0.3.0. */
type Releases = Readonly<Record<'older' | 'outdated', readonly string[]>>;

/** Errors: VERSION_MISMATCH. */
export function requireReleases(config: ClusterConfig, { older, outdated }: Releases): void {
  const { vm } = config;
  const needs02 = vm.kind === 'qemu' && (vm.domain ?? vm.hardware?.uefiCode) !== undefined;
  if (needs02 && older.length > 0)
    throw new FalconError('VERSION_MISMATCH', `upgrade ${older.join(', ')} for this VM's hardware`);
  const feature = featureOf03(config);
  if (feature !== null && outdated.length > 0)
    throw new FalconError('VERSION_MISMATCH', `upgrade ${outdated.join(', ')} for ${feature}`);
}

/** Something of the configuration that 0.2.0 refuses; null: nothing. */
function featureOf03({ vm, nodes }: ClusterConfig): string | null {
  if (nodes.some(({ storage }) => storage !== undefined)) return '--storage';
  if (nodes.some(({ bridges }) => bridges.some((port) => parsePort(port).trunks !== undefined)))
    return 'a VLAN trunk';
  const domain = vm.kind === 'qemu' ? vm.domain : undefined;
  if (domain === undefined) return null;
  if (isUbuntuMachine(domain.machineType)) return `the machine type ${domain.machineType}`;
  if (qxlBytesOf(domain) > 0) return 'a QXL display';
  const isSet = (name: string): boolean => /romsize|acpi-pci-hotplug/.test(name);
  return [domain.globals, ...domain.devices].flatMap(Object.keys).find(isSet) ?? null;
}
