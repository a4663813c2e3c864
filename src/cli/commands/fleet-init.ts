import { exitCodes } from '../../lib/errors.js';
import { falconCommand, quoted } from '../../lib/shell.js';
import { createFleet } from '../../operations/create/create-fleet.js';
import type { Command } from '../command.js';
import { clusterOptions, clusterSpecOf } from '../new-cluster.js';

const { nodes, host, durability, fabric } = clusterOptions;

export const fleetInit: Command = {
  name: 'fleet init',
  summary: 'create the manager of a fleet of hosts and VMs',
  about:
    'The manager is a small cluster without a VM, and tolerates host failures as a VM does. Run it on three\n' +
    "of the fleet's own hosts, which must reach all others by ssh. Start it with `falcon up DIR`, then add\n" +
    'hosts and VMs.\n' +
    '  falcon fleet init DIR --host root@h1 --host root@h2 --host root@h3',
  creates: true,
  options: {
    ...{ nodes, host, durability, fabric },
    name: { type: 'string', value: 'NAME', fallback: 'fleet', help: "the first part of the cluster's name" },
    hosts: {
      type: 'string',
      choices: ['local'],
      fallback: 'local',
      help: 'without --host: processes of this machine, to try it',
    },
  },
  async run(directory, options, output) {
    await createFleet(directory, clusterSpecOf(options), output);
    output.out(
      `${falconCommand('up', directory)} starts it; with FALCON_FLEET=${quoted(directory)} later commands find it`,
    );
    return exitCodes.ok;
  },
};
