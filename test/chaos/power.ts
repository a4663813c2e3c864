/** The actions that end the guest's run. Only they may break connections. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { nodePaths } from '../../src/api/directory/cluster.js';
import { assert } from '../../src/lib/assert.js';
import type { Cluster } from './cluster.js';
import type { Step } from './step.js';

export async function reboot({ clients, guest, random }: Step): Promise<void> {
  await clients.shutDownBy(random.pick(guest.rebootCommands), () => clients.connectAfterBoot());
}

export async function restartByCommand(
  { cluster, clients, run }: Step,
  command: 'reboot' | 'reset',
): Promise<void> {
  run.checker.shutdownOrdered();
  await cluster.falcon(command);
  await clients.connectAfterBoot();
}

/** The change takes effect at the boot. */
export async function changeMemory(step: Step): Promise<void> {
  const { vm } = step.cluster.place.config;
  assert(vm.kind === 'qemu', 'a chaos run has a VM');
  await step.cluster.falcon('set', ['--memory', `${vm.memoryMiB ^ 8}M`]);
  await restartByCommand(step, 'reboot');
}

/** An imported VM stays off until `falcon up`; Falcon's small guest restarts. */
export async function poweroff({ cluster, clients, guest }: Step): Promise<void> {
  await clients.shutDownBy(guest.poweroffCommand, async () => {
    if (guest.createdBy === 'import') {
      await cluster.primaryWith('the VM to stop', ({ protection }) => protection?.outage === 'stopped');
      await cluster.falcon('up');
    }
    await clients.connectAfterBoot();
  });
}

export async function downAndUp(step: Step, command: 'down' | 'down --force'): Promise<void> {
  const { cluster, clients, run } = step;
  const before = poweroffCount(cluster);
  run.checker.shutdownOrdered();
  await cluster.falcon(command);
  if (command === 'down' && poweroffCount(cluster) <= before) throw new Error('falcon down cut the power');
  await clients.close();
  await cluster.falcon('up');
  await clients.connectAfterBoot();
}

/** The kernel's last words prove that the guest obeyed the power button. */
function poweroffCount({ directory, guests }: Cluster): number {
  const consoles = guests.map((node) => join(nodePaths(directory, node).directory, 'console.log'));
  return consoles.flatMap((path) => readFileSync(path, 'latin1').match(/reboot: Power down/g) ?? []).length;
}
