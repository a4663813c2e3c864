import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import {
  fleetTimeline,
  type Timeline,
  type TimelinePage,
  vmTimeline,
} from '../../operations/observe/timeline.js';
import type { Command, Output } from '../command.js';
import { eventTable } from '../event-printer.js';
import { fleetEventTable } from '../fleet-printer.js';
import { parseSince } from '../since.js';

export const events: Command = {
  name: 'events',
  summary: 'show one timeline of elections, failovers, resyncs, faults and operator actions',
  about:
    'Merges the journals of all replicas. Each line has the event, its duration and its cause. The journal of a\n' +
    "replica that is down is read from its host's disk. A journal that cannot be read is named on standard error;\n" +
    'if none can be read, the exit code is 4.',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: 'only this replica; for a fleet: only this host, VM or scope',
    },
    since: {
      type: 'string',
      value: 'TIME',
      help: 'only from this age (90s, 10m, 2h, 7d) or ISO 8601 time on; local time if it has no zone',
    },
    follow: { type: 'boolean', help: 'keep printing new events until ctrl-C' },
    json: { type: 'boolean', help: 'print one JSON object a line' },
  },
  run(directory, options, output) {
    const since = options.value('since');
    const query = {
      node: options.value('node'),
      since: since === null ? null : parseSince(since, Date.now()),
    };
    const cluster = openCluster(directory);
    const show = options.flag('follow') ? follow : showOnce;
    const json = options.flag('json');
    if (cluster.config.fleet)
      return show(fleetTimeline(cluster, query), json ? null : fleetEventTable, output);
    const nodes = cluster.config.nodes.map(({ name }) => name);
    return show(vmTimeline(cluster, query), json ? null : (all) => eventTable(all, nodes), output);
  },
};

/** Returns a heading and a line for each event. null: JSON. */
type Table<Event> = ((events: readonly Event[]) => string[]) | null;

async function showOnce<Event>(
  timeline: Timeline<Event>,
  table: Table<Event>,
  output: Output,
): Promise<number> {
  const page = await timeline.next();
  const unread = page.unread.map(({ node, code }) => `${node} (${code})`).join(', ');
  if (page.journals === 0) throw new FalconError('DAEMON_UNREACHABLE', `no journal can be read: ${unread}`);
  if (table !== null && page.events.length === 0)
    output.out(
      unread === '' ? 'no events' : `no events in the journals that were read; unknown for ${unread}`,
    );
  else for (const line of linesOf(page.events, table)) output.out(line);
  warn(page, [], output);
  return exitCodes.ok;
}

async function follow<Event>(
  timeline: Timeline<Event>,
  table: Table<Event>,
  output: Output,
): Promise<number> {
  using interrupt = new Interrupt();
  let before: TimelinePage<Event> | null = null;
  while (interrupt.signal === null) {
    const page: TimelinePage<Event> = await timeline.next();
    const headed = table !== null && before !== null;
    for (const line of linesOf(page.events, table).slice(headed ? 1 : 0)) output.out(line);
    warn(page, before?.unread.map(({ node }) => node) ?? [], output);
    before = page;
    await interrupt.pause(bounds.statusWatchMs);
  }
  return exitCodes.ok;
}

function linesOf<Event>(events: readonly Event[], table: Table<Event>): string[] {
  return table === null ? events.map((event) => JSON.stringify(event)) : table(events);
}

/** `known`: replicas that have been reported as unread already. */
function warn({ unread, truncated }: TimelinePage<unknown>, known: readonly string[], output: Output): void {
  for (const { node, code } of unread)
    if (!known.includes(node)) output.say(`incomplete: the journal of ${node} cannot be read (${code})`);
  for (const name of known)
    if (!unread.some(({ node }) => node === name)) output.say(`the journal of ${name} can be read again`);
  for (const { node, at } of truncated)
    output.say(
      `incomplete: only the newest ${bounds.eventsToldMax} events of ${node} are shown, from ${at} on`,
    );
}
