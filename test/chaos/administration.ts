/** Daemons crash and networks restart, on one host or on all. The same boot of the guest must continue. */
import { join } from 'node:path';

import { findDaemon, runHostScript, tapWatchArguments } from '../../src/api/host/lifecycle.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { failStarts } from './host-reboots.js';
import { limits } from './limits.js';
import { outputOf, Session } from './programs.js';
import type { Action, Step } from './step.js';

async function crashDaemons(step: Step, nodes: readonly string[]): Promise<void> {
  const { cluster, random, run } = step;
  const pids = nodes.flatMap((node) => findDaemon(cluster.directory, node) ?? []);
  for (const name of ['SIGSTOP', 'SIGKILL'] as const) for (const pid of pids) signal(pid, name);
  await run.until('the daemons to end', () =>
    Promise.resolve(nodes.every((node) => findDaemon(cluster.directory, node) === null)),
  );
  // With the others still down, since a majority boots the VM without a member that stays unreachable.
  await failStarts(step, random.pick(nodes), random.below(limits.failedStartsMax + 1));
  for (const node of nodes) {
    await run.interrupt.pause(random.below(limits.repairsApartMs));
    await cluster.falcon('up --no-wait --node', [node]);
  }
}

/** A guest that has been an active backup may have translated connections, which only its daemon knew. */
function crashDaemonsUnderClients(step: Step, nodes: readonly string[]): Promise<void> {
  const { vm } = step.cluster.place.config;
  const keepsAll = nodes.length === 1 || (vm.kind === 'qemu' && vm.backups === 'passive');
  return keepsAll ? crashDaemons(step, nodes) : step.clients.reconnectAfter(() => crashDaemons(step, nodes));
}

/** As ifupdown does it: the bridge is made anew, with the ports of the host's own configuration. */
async function restartNetworks(
  { cluster, clients, random, run }: Step,
  nodes: readonly string[],
): Promise<void> {
  const { config, directory } = cluster.place;
  const learning = config.lan === 'learn' ? 'on' : 'off';
  const onAll = async (...lines: readonly string[]): Promise<void> => {
    for (const node of nodes)
      for (const line of lines)
        await outputOf(['ip', '-n', cluster.netnsOf(node), 'link', ...line.split(' ')]);
  };
  // On a packaged host this is the unit falcon-taps@.
  const host = [process.execPath, join(repositoryRoot, 'dist/src/hosts/main.js')];
  const watches = nodes.map(
    (node) =>
      new Session([
        'ip',
        'netns',
        'exec',
        cluster.netnsOf(node),
        ...host,
        ...tapWatchArguments(directory, node),
      ]),
  );
  try {
    await onAll('delete br0', 'set up0 down', 'set st0 down');
    await run.interrupt.pause(random.below(limits.repairsApartMs));
    await onAll(
      'add br0 type bridge stp_state 0 forward_delay 0 mcast_snooping 0',
      'set up0 master br0',
      `set up0 type bridge_slave learning ${learning} flood on`,
      ...['up0', 'br0', 'st0'].map((link) => `set ${link} up`),
    );
    await runHostScript(repositoryRoot, 'addresses', directory);
    await clients.progress();
    for (const node of nodes.filter((one) => one !== cluster.witness)) {
      const taps = [
        'ip',
        '-n',
        cluster.netnsOf(node),
        'link',
        'show',
        'master',
        'br0',
        'type',
        'tun',
      ] as const;
      await run.until(`the tap of ${node} to be restored`, async () => (await outputOf(taps)) !== '');
    }
    await cluster.settled();
  } finally {
    for (const watch of watches) await watch.close();
  }
}

function onOneAndAll(name: string, strike: typeof crashDaemons): Action[] {
  const onOne = (step: Step): Promise<void> => {
    const node = step.random.chance(0.7) ? step.primary.node : step.someBackup;
    step.run.announce(`  ${name} strikes ${node}`);
    step.run.checker.faultBegan(name);
    return strike(step, [node]);
  };
  const onAll = (step: Step): Promise<void> => {
    step.run.checker.sharedCauseBegan(`all-${name}`);
    return strike(step, step.cluster.present);
  };
  return [
    { name, lowersTolerance: true, perform: onOne },
    { name: `all-${name}`, lowersTolerance: true, perform: onAll },
  ];
}

export const administrationActions: readonly Action[] = [
  ...onOneAndAll('daemon-crash', crashDaemonsUnderClients),
  ...onOneAndAll('network-restart', restartNetworks),
];
