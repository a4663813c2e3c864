/** What `falcon ui` makes of latency totals and journals. */
import t from 'tap';

import type { EventRecord } from '../../src/api/admin/events.js';
import { bounds } from '../../src/lib/bounds.js';
import type { Timeline, TimelinePage } from '../../src/operations/observe/timeline.js';
import { type LatencySample, LatencySeries } from '../../src/ui/latency-series.js';
import { RecentEvents } from '../../src/ui/recent-events.js';

function sample(view: number, count: number, sumMs = count): LatencySample {
  const latencies = { outputHold: { count, sumMs }, checkpointPause: { count: 0, sumMs: 0 } };
  return { at: new Date(0), primary: `h${view}`, view, latencies };
}

t.test('a latency point covers only the time since the last poll', async (t) => {
  const series = new LatencySeries();
  series.add(sample(1, 5000, 100));
  t.same(series.points, []);
  series.add(sample(1, 5200, 600));
  t.match(series.points, [{ outputHold: { samples: 200, meanMs: 2.5 }, checkpointPause: null }]);
  series.add(sample(1, 1));
  t.equal(series.points[1]?.outputHold, null, 'counters that went back are no measurement');
});

t.test('no point spans a failover or a failed poll, and old ones go', async (t) => {
  const series = new LatencySeries();
  series.add(sample(1, 1));
  series.add(sample(2, 9));
  series.miss({ code: 'DAEMON_TIMEOUT', message: 'late' });
  t.equal(series.error?.code, 'DAEMON_TIMEOUT');
  series.add(sample(2, 20));
  t.same([series.points, series.error], [[], null]);
  for (let i = 0; i <= bounds.uiLatencyPointsKept; i++) series.add(sample(2, 20 + i));
  t.equal(series.points.length, bounds.uiLatencyPointsKept);
});

function page(node: string, seconds: readonly number[]): TimelinePage<EventRecord> {
  const events = seconds.map((second): EventRecord => ({
    ...{ at: new Date(1000 * second).toISOString(), node, view: 1, source: 'replica', scope: 'service' },
    ...{ severity: 'corrected', decision: 'start', detail: `${node} ${second}`, reason: '', afterMs: 0 },
  }));
  return { events, unread: [], truncated: [], journals: 1 };
}

const never = new Promise(() => undefined);

t.test('a host that hangs delays no other journal, and is named', async (t) => {
  let release: (page: TimelinePage<EventRecord>) => void = () => undefined;
  let reads = 0;
  const timelines = new Map<string, Timeline<EventRecord>>([
    ['h1', { next: () => new Promise((resolve) => (release = resolve)) }],
    ['h2', { next: async () => page('h2', reads++ === 0 ? [1, 3] : []) }],
    ['h3', { next: async () => ({ ...page('h3', []), unread: [{ node: 'h3', code: 'HOST_UNREACHABLE' }] }) }],
  ]);
  const recent = new RecentEvents(timelines, () => 0);
  const first = await recent.read(new Promise(setImmediate));
  t.same(
    first.events.map(({ detail }) => detail),
    ['h2 1', 'h2 3'],
  );
  t.same(first.gaps, [
    'h1 has not sent its journal yet',
    'the journal of h3 cannot be read (HOST_UNREACHABLE)',
  ]);
  release(page('h1', [2]));
  const second = await recent.read(never);
  t.same(
    second.events.map(({ detail }) => detail),
    ['h2 1', 'h1 2', 'h2 3'],
  );
  t.equal(second.gaps.length, 1);
  t.equal(reads, 1, 'more requests cause no more reads');
});

t.test('only the newest events are kept', async (t) => {
  const seconds = Array.from({ length: bounds.uiEventsKept + 5 }, (_, i) => i);
  const recent = new RecentEvents(new Map([['h1', { next: async () => page('h1', seconds) }]]), () => 0);
  const { events } = await recent.read(never);
  t.same([events.length, events[0]?.detail], [bounds.uiEventsKept, 'h1 5']);
});
