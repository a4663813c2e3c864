import { existsSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';

import { nodeNamed } from '../../api/cluster.js';
import { isHere } from '../../hosts/local-host.js';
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
    'The guest of NODE has given up, and another one goes on in its place. Its memory and registers become an ELF core on the\n' +
    'host of NODE. falcon discard lets the guest go.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'whose guest' },
    to: { type: 'string', value: 'FILE', help: "the core; it must not exist [a file in the node's folder]" },
    paged: {
      type: 'boolean',
      help: "at the addresses that the guest's kernel uses, as gdb wants it; takes memory",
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
    const waiting = setTimeout(() => output.say('writing ...'), bounds.progressMs);
    try {
      const timeoutMs = bounds.adminDumpMs;
      const { path } = await cluster.host(node.name).ask('dump', { paged }, { timeoutMs });
      if (to !== null) await copyFile(path, to);
      output.out(to ?? path);
    } finally {
      clearTimeout(waiting);
    }
    return exitCodes.ok;
  },
};
