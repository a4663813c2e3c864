/**
 * Summarises the notifications of a state that flaps.
 *
 * Anything new passes at once. So does an alarm after good news: the last notification never claims more than is true.
 * Other repeats are held. The last of them is passed on, with their count, once the state is stable.
 */
import type { EventRecord } from '../../api/admin/events.js';
import { bounds } from '../../lib/bounds.js';
import { formatDuration } from '../../lib/units.js';

export interface Notification extends EventRecord {
  /** The events that it stands for. */
  readonly count: number;
}

/** The events that report a state: which state, and how bad it is. */
const states: Readonly<Partial<Record<EventRecord['decision'], readonly [subject: string, rank: number]>>> = {
  protected: ['protection', 0],
  degraded: ['protection', 1],
  unprotected: ['protection', 2],
  mend: ['health', 0],
  leave: ['health', 1],
};

interface Burst {
  readonly seen: Set<string>;
  sentRank: number;
  sentAt: number;
  changedAt: number;
  held: { readonly last: EventRecord; readonly count: number } | null;
}

export class FlapFilter {
  /** By subject. */
  private readonly bursts = new Map<string, Burst>();

  /** Whether no event is held, so that no summary can become due. */
  get isIdle(): boolean {
    return this.bursts.values().every(({ held }) => held === null);
  }

  /** Returns what is to be sent now, in order. `now`: monotonic milliseconds. */
  take(event: EventRecord, now: number): Notification[] {
    const state = states[event.decision];
    // What is held happened before this event, and must not arrive after it.
    if (state === undefined) return [...this.flush(now), { ...event, count: 1 }];
    const [subject, rank] = [`${state[0]} ${event.scope}`, state[1]];
    const burst = this.bursts.get(subject) ?? {
      seen: new Set(),
      sentRank: 0,
      sentAt: now,
      changedAt: now,
      held: null,
    };
    this.bursts.set(subject, burst);
    const news = rank === 0 ? event.decision : [event.decision, event.source, event.reason].join('\n');
    const isUrgent = !burst.seen.has(news) || rank > burst.sentRank;
    if (burst.seen.size < bounds.notifyWaitingMax) burst.seen.add(news);
    burst.changedAt = now;
    burst.held = { last: event, count: (burst.held?.count ?? 0) + 1 };
    return isUrgent ? release(burst, now) : [];
  }

  /** Returns the summaries that are due. */
  tick(now: number): Notification[] {
    return [...this.bursts].flatMap(([subject, burst]) => {
      const isStable = now - burst.changedAt >= bounds.notifyStableMs;
      if (isStable) this.bursts.delete(subject);
      return isStable || now - burst.sentAt >= bounds.notifySummaryMs ? release(burst, now) : [];
    });
  }

  /** Another member leads now, and reports the protection itself. What is held of it here is out of date. */
  forgetProtection(): void {
    const burst = this.bursts.get('protection service');
    if (burst !== undefined) burst.held = null;
  }

  private flush(now: number): Notification[] {
    return [...this.bursts.values()].flatMap((burst) => release(burst, now));
  }
}

function release(burst: Burst, now: number): Notification[] {
  const { held, sentAt } = burst;
  if (held === null) return [];
  const { last, count } = held;
  Object.assign(burst, { held: null, sentAt: now, sentRank: states[last.decision]![1] });
  const summary = `; it has changed ${count} times in ${formatDuration(burst.changedAt - sentAt)}`;
  return [{ ...last, count, detail: count === 1 ? last.detail : `${last.detail}${summary}` }];
}
