/** The end of a VM's timeline. Each journal is read by itself, so a host that is gone does not delay news of its failure. */
import type { EventRecord } from '../api/admin/events.js';
import { bounds } from '../lib/bounds.js';
import { asFalconError } from '../lib/errors.js';
import type { Timeline } from '../operations/observe/timeline.js';
import type { EventView, TimelineView } from './schemas.js';

interface Journal {
  readonly node: string;
  readonly timeline: Timeline<EventRecord>;
  /** The read that is under way. */
  reading: Promise<void> | null;
  endedAt: number;
  /** Why the last read failed. */
  failure: string | null;
}

export class RecentEvents {
  private readonly journals: readonly Journal[];
  private readonly now: () => number;
  private events: readonly EventView[] = [];

  /** `timelines`: by node. `now`: monotonic milliseconds. */
  constructor(timelines: ReadonlyMap<string, Timeline<EventRecord>>, now: () => number) {
    this.now = now;
    this.journals = [...timelines].map(([node, timeline]) => ({
      ...{ node, timeline, reading: null },
      ...{ endedAt: -Infinity, failure: null },
    }));
  }

  /** Reads the journals that are due, and waits for them until `deadline` settles. */
  async read(deadline: Promise<unknown>): Promise<TimelineView> {
    for (const journal of this.journals) {
      if (this.now() - journal.endedAt < bounds.uiPollMs) continue;
      journal.reading ??= this.readOne(journal).finally(() => (journal.reading = null));
    }
    await Promise.race([Promise.all(this.journals.flatMap(({ reading }) => reading ?? [])), deadline]);
    return { events: this.events, gaps: this.journals.flatMap(gapOf) };
  }

  private async readOne(journal: Journal): Promise<void> {
    try {
      const { events, unread } = await journal.timeline.next();
      this.events = [...this.events, ...events.map(eventView)]
        .sort((a, b) => a.at.localeCompare(b.at))
        .slice(-bounds.uiEventsKept);
      journal.failure = unread[0]?.code ?? null;
    } catch (error) {
      journal.failure = asFalconError(error).code;
    }
    journal.endedAt = this.now();
  }
}

function gapOf({ node, reading, failure }: Journal): string[] {
  if (failure !== null) return [`the journal of ${node} cannot be read (${failure})`];
  return reading === null ? [] : [`${node} has not sent its journal yet`];
}

function eventView(record: EventRecord): EventView {
  const { at, node, source, decision, severity, detail, reason, afterMs } = record;
  const durationMs = record.durationMs ?? (afterMs > 0 ? afterMs : null);
  return { at, node, source, event: decision, severity, detail, reason, durationMs };
}
