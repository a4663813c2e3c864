/** One timeline from the journals of all replicas, read once or again and again. */
import { isDeepStrictEqual } from 'node:util';

import { refuseElsewhere } from '../../api/host/claim.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { EventRecord } from '../../api/admin/events.js';
import type { FleetEvent } from '../../api/admin/fleet.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, type ErrorCode } from '../../lib/errors.js';

export interface TimelineQuery {
  /** One replica; in a fleet, one host, VM or scope. null: all. */
  readonly node: string | null;
  /** Milliseconds since the epoch; null: from the beginning. */
  readonly since: number | null;
}

export interface TimelinePage<Event> {
  /** Those that no earlier page had, oldest first. */
  readonly events: readonly Event[];
  /** Replicas whose journal could not be read. */
  readonly unread: readonly { readonly node: string; readonly code: ErrorCode }[];
  /** Journals that may hold wanted events before `at`, which were too many to return. */
  readonly truncated: readonly { readonly node: string; readonly at: string }[];
  /** How many journals were read. With none, an empty page means nothing. */
  readonly journals: number;
}

export interface Timeline<Event> {
  /** Errors: CLUSTER_ELSEWHERE. */
  next(): Promise<TimelinePage<Event>>;
}

/** The events of a VM, ordered by the hosts' wall clocks. Errors: USAGE if there is no such node. */
export function vmTimeline(cluster: OpenCluster, { node, since }: TimelineQuery): Timeline<EventRecord> {
  const nodes = node === null ? cluster.config.nodes : [nodeNamed(cluster.config, node)];
  const journals = new Journals<EventRecord>(
    nodes.map(({ name }) => name),
    (name, from) => eventsOf(cluster, name, from),
  );
  return {
    async next() {
      const { news, ...rest } = await journals.read(since);
      return { events: news.flat().sort((a, b) => a.at.localeCompare(b.at)), ...rest };
    },
  };
}

/** The events of a fleet, in log order. Every manager journals all of them, except while it was away for long. */
export function fleetTimeline(cluster: OpenCluster, { node, since }: TimelineQuery): Timeline<FleetEvent> {
  const journals = new Journals<FleetEvent>(
    cluster.config.nodes.map(({ name }) => name),
    (name) => cluster.host(name).ask('fleet-events', { about: node }),
  );
  let shownOp = -1;
  return {
    async next() {
      const { news, ...rest } = await journals.read(since);
      const events = mergeByOp(news).filter(({ op }) => op > shownOp);
      shownOp = events.at(-1)?.op ?? shownOp;
      return { events, ...rest };
    },
  };
}

/** A replica that is down matters most, so its journal is read from its host's disk. */
async function eventsOf(cluster: OpenCluster, node: string, from?: string): Promise<readonly EventRecord[]> {
  const host = cluster.host(node);
  try {
    return await host.ask('events', { from });
  } catch (error) {
    if (asFalconError(error).code === 'HOST_UNREACHABLE') throw error;
    // A copy of a running cluster's directory has outdated journals.
    if (!hasMachines(cluster)) refuseElsewhere(cluster);
    return host.journal().catch(() => Promise.reject(asFalconError(error)));
  }
}

/** For each entry of the log, the events of the first journal that has any. */
function mergeByOp(journals: readonly (readonly FleetEvent[])[]): FleetEvent[] {
  const journalOf = new Map<number, number>();
  const merged = journals.flatMap((events, journal) =>
    events.filter(({ op }) => {
      if (!journalOf.has(op)) journalOf.set(op, journal);
      return journalOf.get(op) === journal;
    }),
  );
  return merged.sort((a, b) => a.op - b.op);
}

/** Returns the end of a node's journal, at least from the event at the time `from`. */
type Fetch<Event> = (node: string, from?: string) => Promise<readonly Event[]>;

/** Keeps a reader's place in each journal. */
class Journals<Event extends { readonly at: string }> {
  private readonly nodes: readonly string[];
  private readonly fetch: Fetch<Event>;
  private readonly lastRead = new Map<string, Event>();

  constructor(nodes: readonly string[], fetch: Fetch<Event>) {
    this.nodes = nodes;
    this.fetch = fetch;
  }

  async read(since: number | null): Promise<Omit<TimelinePage<Event>, 'events'> & { news: Event[][] }> {
    const replies = await Promise.allSettled(
      this.nodes.map((node) => this.fetch(node, this.lastRead.get(node)?.at)),
    );
    const isWanted = ({ at }: Event): boolean => since === null || Date.parse(at) >= since;
    const news: Event[][] = [];
    const unread: TimelinePage<Event>['unread'][number][] = [];
    const truncated: TimelinePage<Event>['truncated'][number][] = [];
    for (const [i, reply] of replies.entries()) {
      const node = this.nodes[i]!;
      if (reply.status === 'rejected') {
        const error = asFalconError(reply.reason);
        if (error.code === 'CLUSTER_ELSEWHERE') throw error;
        unread.push({ node, code: error.code });
        continue;
      }
      const fresh = this.advance(node, reply.value);
      const [oldest] = fresh;
      if (oldest !== undefined && fresh.length >= bounds.eventsToldMax && isWanted(oldest))
        truncated.push({ node, at: oldest.at });
      news.push(fresh.filter(isWanted));
    }
    return { news, unread, truncated, journals: news.length };
  }

  /** What follows the event that was read last; everything if the journal no longer has that one. */
  private advance(node: string, events: readonly Event[]): Event[] {
    const last = this.lastRead.get(node);
    const place = events.findLastIndex((event) => event.at === last?.at && isDeepStrictEqual(event, last));
    const newest = events.at(-1);
    if (newest !== undefined) this.lastRead.set(node, newest);
    return events.slice(place + 1);
  }
}
