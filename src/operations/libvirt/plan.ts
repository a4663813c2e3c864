/** The cluster that continues a running domain. Its disk images start empty. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { newHardware } from '../../api/hardware-config.js';
import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { isDisplay } from '../../lib/domain.js';
import { fitCdroms } from '../create/import-boot.js';
import { fitMachine, fitNics } from '../create/import-devices.js';
import { nodeNamesOf } from '../create/machines.js';
import { mediumOf } from '../create/new-vm.js';
import type { VmPlan } from '../create/new-vm.js';
import type { Inspection, RunningGuest } from './inspect-guest.js';

const asItIs = { machine: null, diskBus: null, nicModel: null, mac: null };

/** `chosen`: fields of the `vm` section. `vm.hardware` describes the VM that a restored backup becomes. */
export async function planDomain(
  { domain, name, source, hosts }: Inspection,
  guest: RunningGuest,
  chosen: object,
  given: ImportContext,
): Promise<VmPlan> {
  // The guest keeps its devices, so nothing differs.
  const context = { ...given, differences: new Differences() };
  const { cdroms, media } = await fitCdroms(source, context);
  const path = join(context.scratch.folder(), 'domain.xml');
  writeFileSync(path, await domain.xml('migratable'), { mode: 0o600 });
  const definition = await mediumOf({ path, label: "the domain's XML" }, context);
  const chipset = fitMachine(source, asItIs, context.differences);
  const { mac, moreCards, ...nics } = fitNics(source, chipset, asItIs, context.differences);
  const { accelerator, cpuModel, machineType, machine, cpu, topology, rtc, globals, devices } = guest;
  const display = devices.some(isDisplay) ? 'vga' : 'none';
  const { directKernel, memoryMiB, cpus, onPoweroff, mtu, uuid } = source;
  const vm = {
    kind: 'qemu',
    ...chosen,
    ...(directKernel === null ? { firmware: 'bios' } : { firmware: 'kernel', ...directKernel }),
    ...{ accelerator, cpuModel, memoryMiB, cpus, onPoweroff, mac, moreCards, mtu },
    ready: guest.hasAgent ? 'agent' : 'started',
    disks: guest.disks.map(({ name, sizeMiB, bus, serial }) => ({ name, sizeMiB, bus, serial })),
    moreAddresses: null,
    offloads: true,
    hardware: newHardware('bios', { machine: chipset, ...nics, display, uuid, rtc: source.rtc, cdroms }),
    domain: {
      ...{ name, origin: nodeNamesOf(hosts.spec)[0] ?? 'h1', definition: definition.digest },
      ...{ machineType, machine, cpu, topology, rtc, globals, devices },
    },
  };
  return { vm, contents: () => Promise.resolve([]), media: [...media, definition], importedCpu: null };
}
