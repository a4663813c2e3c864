import { nodeNamed } from '../../api/cluster.js';
import type { EventRecord } from '../../api/events.js';
import type { FleetEvent } from '../../api/fleet.js';
import { openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, exitCodes } from '../../lib/errors.js';
import { refuseSilence } from '../../operations/replicas.js';
import type { Command, Options, Output } from '../command.js';
import { fleetEventTable } from '../fleet-printer.js';
import { aligned } from '../status-printer.js';

export const events: Command = {
  name: 'events',
  summary: 'what was noticed of hosts, guests and the service, and what was done about it',
  about:
    'Each line says who noticed what, and what was decided after how many ms, and why. note: nothing. leave: another member\n' +
    'leads. freeze: the guest stands for good, and is kept to be examined. heal: the guest is made a copy of another. boot: all\n' +
    'guests boot anew.\n\n' +
    'Events of the VM as a whole are noticed by `cluster`, and also reach guard.notify. failover: another member serves. boot: the\n' +
    'VM boots. halt: it was reset or powered off. unprotected: it tolerates no host failure. degraded: it tolerates fewer than\n' +
    'designed. protected: it has full protection.',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: 'of this replica alone; of the manager of a fleet: of this host, VM or scope',
    },
    json: { type: 'boolean', help: 'as JSON, an object a line' },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    if (cluster.config.fleet) return fleetEvents(cluster, options, output);
    const node = options.value('node');
    const nodes = node === null ? cluster.config.nodes : [nodeNamed(cluster.config, node)];
    const told = await Promise.all(
      nodes.map(async ({ name }): Promise<EventRecord[]> => {
        try {
          return (await cluster.host(name).ask('events')) as EventRecord[];
        } catch (error) {
          output.say(`${name} does not tell: ${asFalconError(error).code}`);
          return [];
        }
      }),
    );
    const all = told.flat().sort((a, b) => a.at.localeCompare(b.at));
    if (options.flag('json')) for (const event of all) output.out(JSON.stringify(event));
    else if (all.length === 0) output.out('nothing was noticed');
    else for (const line of eventTable(all)) output.out(line);
    return exitCodes.ok;
  },
};

/** All members of a manager write the same story. One that was away for long lacks a part of it. */
async function fleetEvents(cluster: OpenCluster, options: Options, output: Output): Promise<number> {
  const about = options.value('node');
  const asked = cluster.config.nodes.map(({ name }) => cluster.host(name).ask('fleet-events', { about }));
  const answers = (await Promise.allSettled(asked)).flatMap((one) =>
    one.status === 'fulfilled' ? [one.value] : [],
  );
  if (answers.length === 0) refuseSilence(cluster, []);
  const all = wholeStory(answers);
  if (options.flag('json')) for (const event of all) output.out(JSON.stringify(event));
  else if (all.length === 0) output.out('nothing has happened');
  else for (const line of fleetEventTable(all)) output.out(line);
  return exitCodes.ok;
}

/** What each entry of the log has brought, as the first of them tells it that knows the entry. */
function wholeStory(answers: readonly (readonly FleetEvent[])[]): FleetEvent[] {
  const tellerOf = new Map<number, number>();
  const told = answers.flatMap((events, teller) =>
    events.filter(({ op }) => {
      if (!tellerOf.has(op)) tellerOf.set(op, teller);
      return tellerOf.get(op) === teller;
    }),
  );
  return told.sort((a, b) => a.op - b.op);
}

export function eventTable(all: readonly EventRecord[]): string[] {
  return aligned([
    ['AT', 'NODE', 'NOTICED BY', 'DONE', 'AFTER', 'WHAT AND WHY'],
    ...all.map(({ at, node, source, decision, afterMs, detail, reason }) => [
      at,
      node,
      source,
      decision,
      `${afterMs} ms`,
      `${detail}: ${reason}`,
    ]),
  ]);
}
