import { existsSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';

import { nodeNamed } from '../../api/directory/cluster.js';
import { isHere } from '../../hosts/launch.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { runThere } from '../../hosts/ssh.js';
import { hostedClusters } from '../../hosts/unit.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const dump: Command = {
  name: 'dump',
  summary: 'write the memory of a frozen guest to a file, for crash or gdb',
  about:
    'Writes the memory and registers of the frozen guest of NODE as an ELF core on that host. `falcon\n' +
    'discard` then releases the guest.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the replica' },
    to: {
      type: 'string',
      value: 'FILE',
      help: "the core file; it must not exist [a file in the node's directory]",
    },
    paged: {
      type: 'boolean',
      help: "use the guest kernel's virtual addresses, as gdb needs; uses more memory",
    },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const node = nodeNamed(cluster.config, options.needed('node'));
    const to = options.value('to');
    const paged = options.flag('paged');
    if (node.ssh !== null && !isHere(node)) {
      const words = ['dump', join(hostedClusters, cluster.config.cluster), '--node', node.name];
      output.say(`the core is written on ${node.ssh}`);
      return runThere(node.ssh, [
        ...words,
        ...(to === null ? [] : ['--to', resolve(to)]),
        ...(paged ? ['--paged'] : []),
      ]);
    }
    if (to !== null && existsSync(to)) throw new FalconError('USAGE', `${to} exists`);
    using _waiting = setTimeout(() => output.say('writing ...'), bounds.progressMs);
    const timeoutMs = bounds.adminDumpMs;
    const { path } = await cluster.host(node.name).ask('dump', { paged }, { timeoutMs });
    if (to !== null) await copyFile(path, to);
    output.out(to ?? path);
    return exitCodes.ok;
  },
};
