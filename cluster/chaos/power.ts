/** The actions that end the guest's run. Only they may break connections. */
import type { Step } from './step.js';

export async function reboot({ clients, guest, random }: Step): Promise<void> {
  await clients.shutDownBy(random.pick(guest.rebootCommands), () => clients.connectAfterBoot());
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
  run.checker.shutdownOrdered();
  await cluster.falcon(command);
  await clients.close();
  await cluster.falcon('up');
  await clients.connectAfterBoot();
  const { power } = await cluster.primaryWith('a primary', () => true);
  if (command === 'down' && power?.lastHalt !== 'poweroff')
    throw new Error(`falcon down did not shut the guest down: its last halt was ${power?.lastHalt}`);
}
