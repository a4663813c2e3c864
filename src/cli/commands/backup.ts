import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';

import { machineIdentity } from '../../api/archive/repository-state.js';
import { parseTarget } from '../../api/archive/target.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { type ArchiveDestination, type ArchiveParams, backUp } from '../../operations/archive/archive.js';
import { parseDigests } from '../../operations/archive/digest-channel.js';
import { openTarget } from '../../operations/archive/repository-link.js';
import { baseSchema } from '../../operations/archive/repository.js';
import { runScheduled } from '../../operations/archive/schedule.js';
import { requireFreeNameIn } from '../../operations/archive/snapshot.js';
import { Work } from '../../operations/archive/work.js';
import type { Command, Options } from '../command.js';
import {
  continueOption,
  rateOf,
  rateOption,
  repositoryOptions,
  repositoryOrderOf,
} from '../repository-options.js';

/** The options that each destination takes. */
const destinations: Readonly<Record<string, readonly string[]>> = {
  to: ['download', 'format', 'rate', 'node', 'no-sync', 'stopped'],
  repository: [
    ...Object.keys(repositoryOptions),
    'continue',
    'check',
    'json',
    'rate',
    'node',
    'no-sync',
    'stopped',
  ],
  stream: ['incremental', 'deltas', 'download', 'format', 'node', 'no-sync', 'stopped'],
};

export const backup: Command = {
  name: 'backup',
  summary: "back up the VM's disks, while it runs or is stopped",
  about:
    'Saves the disks as they were at one instant, with all that the guest had flushed before the command began. With a\n' +
    'guest agent the file systems are frozen for that instant. One backup of a VM runs at a time.\n\n' +
    'With --repository it adds a point to a directory, and reads only what has changed since the last one.\n' +
    'With --to it writes a full backup: FILE, FILE.1 and so on for further disks, and FILE.manifest.json with the\n' +
    "VM's kernel, UEFI variables and CD-ROM images beside it. These go to the host that is read, or with --download\n" +
    'to this machine. With neither it runs the backup of falcon schedule now.\n\n' +
    'It reads a backup replica that protection does not need, or else the primary.',
  options: {
    repository: {
      type: 'string',
      value: 'TARGET',
      help: 'a directory of this machine, or [USER@]HOST:/DIRECTORY',
    },
    ...repositoryOptions,
    ...continueOption,
    check: { type: 'boolean', help: 'only open or make the repository, and print its id' },
    json: { type: 'boolean', help: 'with --repository: print the result as a JSON object' },
    ...rateOption,
    to: { type: 'string', value: 'FILE', help: 'the image; it must not exist' },
    download: { type: 'boolean', help: 'FILE is on this machine: fetch the backup over ssh' },
    format: { type: 'string', choices: ['qcow2', 'raw'], fallback: 'qcow2', help: 'of the images of --to' },
    node: { type: 'string', value: 'NODE', help: 'whose disks [a spare backup, else the primary]' },
    'no-sync': {
      type: 'boolean',
      help: "read the replica's disks as they are: they may lack acknowledged writes",
    },
    stopped: { type: 'boolean', help: 'the same for the replica --node, which runs no guest' },
    stream: { type: 'boolean', help: "write to standard output; --download runs this on the replica's host" },
    incremental: { type: 'boolean', help: 'with --stream: standard input describes the last point' },
    deltas: {
      type: 'boolean',
      help: 'the same, and it then has digests of that point: send only what differs',
    },
  },
  async run(directory, options, output) {
    const kind = destinationOf(options);
    if (kind === null) {
      await runScheduled(openCluster(directory), options.flag('full'), output);
      return exitCodes.ok;
    }
    const params = { to: await destination(kind, directory, options), ...sourceOf(options) };
    if (params.to.kind === 'repository' && params.to.name !== undefined)
      await requireFreeNameIn(openCluster(directory), params.to.target, params.to.name);
    // The receiver keeps the channel for its digests open.
    if (options.flag('deltas'))
      return backUp(directory, params, output).finally(() => process.stdin.destroy());
    if (params.to.kind !== 'repository' || !options.flag('check')) return backUp(directory, params, output);
    const { cluster } = openCluster(directory).config;
    const order = { cluster, id: params.to.id, continues: params.to.continues, full: true, retention: null };
    const repository = await openTarget(params.to.target, order, {
      work: new Work(() => undefined),
      warn: output.say,
    });
    repository.close();
    output.out(repository.id);
    return exitCodes.ok;
  },
};

/** null: the schedule's. Errors: USAGE. */
function destinationOf(options: Options): string | null {
  const kind = Object.keys(destinations).find((name) => options.isTyped(name)) ?? null;
  const allowed = kind === null ? ['full'] : [kind, ...destinations[kind]!];
  const other = Object.keys(backup.options).find((name) => options.isTyped(name) && !allowed.includes(name));
  if (other === undefined) return kind;
  throw new FalconError(
    'USAGE',
    `--${other} ${kind === null ? 'needs --to or --repository' : `does not go with --${kind}`}`,
  );
}

/** Errors: USAGE. */
function sourceOf(options: Options): Omit<ArchiveParams, 'to'> {
  const node = options.value('node');
  if (options.flag('stopped') && node === null) throw new FalconError('USAGE', '--stopped needs --node');
  return {
    node,
    rate: rateOf(options),
    disks: options.flag('stopped') ? 'stopped' : options.flag('no-sync') ? 'as-is' : 'newest',
  };
}

/** Errors: USAGE. */
async function destination(kind: string, directory: string, options: Options): Promise<ArchiveDestination> {
  if (kind === 'repository')
    return {
      kind,
      target: parseTarget(options.needed('repository')),
      json: options.flag('json'),
      ...repositoryOrderOf(options),
      ...(options.flag('continue') && {
        continues: machineIdentity(qemuVmOf(openCluster(directory).config)),
      }),
    };
  if (kind === 'to') {
    const format = options.value('format') === 'raw' ? 'raw' : 'qcow2';
    return { kind: 'file', path: resolve(options.needed('to')), format, download: options.flag('download') };
  }
  if (process.stdout.isTTY || options.value('node') === null)
    throw new FalconError('USAGE', '--stream needs --node and a pipe');
  // A reader that leaves must not end this process before the snapshot is removed.
  const sink = process.stdout.removeAllListeners('error').on('error', () => undefined);
  const lastPoint = baseSchema.nullable();
  if (!options.flag('deltas'))
    return {
      kind: 'stream',
      sink,
      base: options.flag('incremental') ? lastPoint.parse(await json(process.stdin)) : undefined,
    };
  const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
  const base = lastPoint.parse(JSON.parse(String((await lines.next()).value)));
  return { kind: 'stream', sink, base, digests: parseDigests(lines) };
}
