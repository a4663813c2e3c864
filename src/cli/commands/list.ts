import { exitCodes } from '../../lib/errors.js';
import { knownVms } from '../../operations/known-vms.js';
import { type ListedVm, listVms } from '../../operations/observe/list.js';
import type { Command } from '../command.js';
import { aligned } from '../columns.js';

const columns: readonly (readonly [title: string, cell: (vm: ListedVm) => string])[] = [
  ['NAME', ({ name }) => name],
  ['CLUSTER', ({ cluster }) => cluster],
  ['STATE', ({ state, error }) => error?.code ?? state],
  ['TOLERATES', ({ tolerated }) => String(tolerated ?? '-')],
  ['REPLICAS', ({ replicas }) => (replicas === null ? '-' : `${replicas.answering}/${replicas.configured}`)],
  ['ADDRESS', ({ address }) => address ?? '-'],
  ['DIRECTORY', ({ directory }) => directory],
];

export const list: Command = {
  name: 'list',
  summary: 'show the VMs known on this machine',
  about:
    'Shows each VM that this user has made or used here, and each that has a replica on this host. In place of DIR, other\n' +
    'commands take its NAME or its CLUSTER.',
  placeless: true,
  options: {
    json: { type: 'boolean', help: 'print an array with one object per VM' },
    names: { type: 'boolean', help: 'print only the names, without asking any host' },
  },
  async run(_directory, options, output) {
    if (options.flag('names')) {
      for (const { name } of knownVms()) output.out(name);
      return exitCodes.ok;
    }
    const vms = await listVms();
    const rows = vms.map((vm) => columns.map(([, cell]) => cell(vm)));
    if (options.flag('json')) output.out(JSON.stringify(vms));
    else if (vms.length === 0) output.out('no VM is known here');
    else for (const line of aligned([columns.map(([title]) => title), ...rows])) output.out(line);
    return exitCodes.ok;
  },
};
