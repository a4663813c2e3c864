import { createInterface } from 'node:readline/promises';

import { nodeNamed } from '../../api/cluster.js';
import type { AwaitedMember, ReplicaStatus, StatusRow } from '../../api/status.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { answered, fetchAll, primaryOf } from '../../operations/replicas.js';
import { awaitedLine } from '../../operations/wait-reasons.js';
import type { Command, Output } from '../command.js';

export const boot: Command = {
  name: 'boot',
  summary: 'boot the VM anew, and give up a copy that cannot be reached',
  about:
    'When no replica that can be reached has a guest, the VM waits for those that may have the last whole copy of it.\n' +
    'This gives their copies up: the VM boots anew, with an empty memory, and what only they know is lost. They end their\n' +
    'guests when they come back. It says first what may be lost, and asks.\n' +
    'When a guest is left that lacks what clients know, the VM goes on with that one: the newest, or the one of --from.',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: "give up this member's copy alone, and wait for the others",
    },
    from: {
      type: 'string',
      value: 'NODE',
      help: "go on with this member's guest, or boot from its disks, whatever they lack [the newest that is left]",
    },
    yes: { type: 'boolean', help: 'do not ask' },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    const node = options.value('node');
    const from = options.value('from');
    for (const name of [node, from]) if (name !== null) nodeNamed(place.config, name);
    if (node !== null && from !== null)
      throw new FalconError('USAGE', '--from gives up all other copies: it does not go with --node');
    const rows = await fetchAll(place);
    if (answered(rows).length === 0)
      throw new FalconError('DAEMON_UNREACHABLE', `no replica of ${place.config.cluster} answers`);
    const primary = primaryOf(rows);
    const [leader, awaited] = awaitedBy(primary);
    const source = answered(rows).find((row) => row.node === from);
    const fromDisks = source?.disks != null && source.guest.state !== 'ready';
    const behind = primary?.bootWait?.guest === 'behind' && !fromDisks;
    const given = awaited.filter(({ name }) => node === null || name === node);
    if (given.length === 0) throw new FalconError('BOOT_REFUSED', `the VM does not wait for ${node}`);
    for (const line of lossLines(given, rows)) output.say(line);
    if (behind) for (const line of guestLines(from, rows)) output.say(line);
    else for (const line of diskLines(from, rows)) output.say(line);
    const names = given.map(({ name }) => name);
    if (!options.flag('yes')) await consent(names, output);
    const { waitsFor } = (await place.host(leader).ask('boot', { members: names, from })) as {
      waitsFor: readonly string[];
    };
    output.out(
      waitsFor.length === 0
        ? `${behind ? 'the VM goes on with the guest that is left' : 'the VM boots anew'}; the copy of ${names.join(' and ')} is given up`
        : `the copy of ${names.join(' and ')} is given up; the VM waits for ${waitsFor.join(' and ')}`,
    );
    return exitCodes.ok;
  },
};

/** Errors: BOOT_REFUSED if the VM waits for nobody. */
function awaitedBy(primary: ReplicaStatus | null): [leader: string, members: readonly AwaitedMember[]] {
  if (primary === null)
    throw new FalconError('BOOT_REFUSED', 'there is no primary: a majority of the replicas must run');
  const { bootWait, node } = primary;
  if (bootWait === null) throw new FalconError('BOOT_REFUSED', `the VM has a guest; ${node} leads`);
  if (bootWait.members.length === 0)
    throw new FalconError('BOOT_REFUSED', `${node} boots one by itself at ${bootWait.bootAt}`);
  return [node, bootWait.members];
}

/** What may be lost. A member that the primary cannot reach may still answer here. */
function lossLines(given: readonly AwaitedMember[], rows: readonly StatusRow[]): string[] {
  return [
    'This gives up what may be the last whole copy of the VM:',
    ...given.map((member) => {
      const own = answered(rows).find(({ node }) => node === member.name);
      const now = own === undefined ? '' : `; it answers here, its guest is ${own.guest.state} now`;
      return `  ${awaitedLine(member)}${now}`;
    }),
  ];
}

/** What there is to go on with. Errors: BOOT_REFUSED if `from` has no whole guest. */
function guestLines(from: string | null, rows: readonly StatusRow[]): string[] {
  const whole = answered(rows).filter(({ guest }) => guest.state === 'ready');
  if (from !== null && !whole.some(({ node }) => node === from))
    throw new FalconError('BOOT_REFUSED', `${from} has no whole guest that can be reached`);
  return whole
    .filter(({ node }) => from === null || node === from)
    .map(({ node, guest, deliveredOp }) => {
      const copy = guest.syncOp === 0 ? 'was booted there' : `is a copy as of op ${guest.syncOp}`;
      return `The guest of ${node} ${copy}, and has taken the log up to op ${deliveredOp}. It may lack what clients were answered since.`;
    });
}

/** What there is to boot from; nothing if the VM has no disks. */
function diskLines(from: string | null, rows: readonly StatusRow[]): string[] {
  return answered(rows).flatMap(({ node, disks }) => {
    if (disks === null || (from !== null && node !== from)) return [];
    const { content, levelAt } = disks;
    if (content === 'partial') return [`The disks of ${node} are a mixture: a copy was under way.`];
    if (content === 'empty') return [`The disks of ${node} are empty.`];
    if (content === 'outdated')
      return [`The disks of ${node} are consistent but outdated. What was written since is lost.`];
    const level = levelAt === null ? 'have never been level with others' : `were level last at ${levelAt}`;
    return [`The disks of ${node} ${level}. What was written since is lost.`];
  });
}

/** Errors: USAGE without a terminal, INTERRUPTED if the answer is another. */
async function consent(names: readonly string[], output: Output): Promise<void> {
  if (!process.stdin.isTTY)
    throw new FalconError('USAGE', '--yes is missing, and there is no terminal to ask on');
  const wanted = names.join(' ');
  output.say(`To give it up, type ${wanted}:`);
  const lines = createInterface({ input: process.stdin });
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  const answer = await Promise.race([lines.question(''), closed]);
  lines.close();
  if (answer.trim() !== wanted) throw new FalconError('INTERRUPTED', 'nothing was given up');
}
