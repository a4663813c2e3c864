import { exitCodes } from '../../lib/errors.js';
import { createFleet } from '../../operations/create-fleet.js';
import type { Command } from '../command.js';
import { clusterOptions, clusterSpecOf } from '../new-cluster.js';

const { nodes, host, durability, fabric } = clusterOptions;

export const fleetInit: Command = {
  name: 'fleet init',
  summary: 'make the manager of a fleet: many hosts, and the VMs on them',
  about:
    'The manager is a cluster without a VM. It survives the loss of hosts as a VM does, and needs little: run it on three of the\n' +
    "fleet's own hosts. They reach all others by ssh. `falcon up DIR` starts it; then add hosts and VMs:\n" +
    '  falcon fleet init DIR --host root@h1 --host root@h2 --host root@h3',
  creates: true,
  options: {
    ...{ nodes, host, durability, fabric },
    name: { type: 'string', value: 'NAME', fallback: 'fleet', help: 'first part of the name of its cluster' },
    hosts: {
      type: 'string',
      choices: ['local'],
      fallback: 'local',
      help: 'without --host: processes of this machine, to try it',
    },
  },
  async run(directory, options, output) {
    await createFleet(directory, clusterSpecOf(options), output);
    output.out(`falcon up ${directory} starts it; with FALCON_FLEET=${directory} later commands find it`);
    return exitCodes.ok;
  },
};
