/** Merging and following the journals of replicas. */
import t from 'tap';

import { type EventRecord, eventsFrom } from '../../src/api/admin/events.js';
import { eventTable } from '../../src/cli/event-printer.js';
import { parseSince } from '../../src/cli/since.js';
import type { Host } from '../../src/hosts/host.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import { fleetTimeline, type Timeline, vmTimeline } from '../../src/operations/observe/timeline.js';
import { threeHosts } from '../support/verdicts.js';

const everything = { node: null, since: null };

class Hosts {
  readonly journals = new Map<string, EventRecord[]>(threeHosts.nodes.map(({ name }) => [name, []]));
  /** `old`: its release ignores `from`. `down`: its daemon does not run. `lost`: its host is unreachable. */
  readonly states = new Map<string, 'old' | 'down' | 'lost'>();
  readonly cluster: OpenCluster = { directory: '/db', config: threeHosts, host: (node) => this.host(node) };

  add(node: string, second: number, detail: string, more = {}): void {
    const at = new Date(second * 1000).toISOString();
    this.journals.get(node)!.push({ at, node, detail, ...more } as EventRecord);
  }

  private host(node: string): Host {
    const events = this.journals.get(node)!;
    const state = this.states.get(node);
    const ask = (_method: string, { from }: { from?: string }): Promise<unknown> => {
      if (state === 'lost') return Promise.reject(new FalconError('HOST_UNREACHABLE', node));
      if (state === 'down') return Promise.reject(new FalconError('DAEMON_UNREACHABLE', node));
      return Promise.resolve(eventsFrom(events, state === 'old' ? undefined : from));
    };
    return { ask, journal: () => Promise.resolve(events) } as unknown as Host;
  }
}

async function details(timeline: Timeline<object>): Promise<string> {
  return ((await timeline.next()).events as EventRecord[]).map(({ detail }) => detail).join(' ');
}

await t.test('each event is returned once, whatever happens to a replica', async (t) => {
  const hosts = new Hosts();
  const timeline = vmTimeline(hosts.cluster, everything);
  hosts.states.set('h2', 'old');
  hosts.add('h1', 2, 'b');
  hosts.add('h2', 1, 'a');
  hosts.add('h3', 3, 'c');
  t.equal(await details(timeline), 'a b c');
  t.equal(await details(timeline), '');
  hosts.add('h1', 2, 'same-millisecond');
  hosts.add('h2', 4, 'old-release');
  hosts.add('h3', 0, 'clock-set-back');
  t.equal(await details(timeline), 'clock-set-back same-millisecond old-release');
  hosts.add('h1', 5, 'from-disk');
  hosts.add('h3', 6, 'delayed');
  hosts.states.set('h1', 'down').set('h3', 'lost');
  t.match(await timeline.next(), {
    events: { length: 1, 0: { detail: 'from-disk' } },
    unread: [{ node: 'h3', code: 'HOST_UNREACHABLE' }],
    journals: 2,
  });
  hosts.states.clear();
  hosts.journals.set('h2', []);
  hosts.add('h2', 7, 'replaced-host');
  t.equal(await details(timeline), 'delayed replaced-host');
});

await t.test('a journal that is cut off within the wanted time is named', async (t) => {
  const hosts = new Hosts();
  for (let i = 0; i < bounds.eventsToldMax; i++) hosts.add('h1', 10 + i, String(i));
  const page = (since: number): ReturnType<Timeline<EventRecord>['next']> =>
    vmTimeline(hosts.cluster, { node: 'h1', since }).next();
  t.same((await page(5000)).truncated, [{ node: 'h1', at: '1970-01-01T00:00:10.000Z' }]);
  const recent = await page(1000 * (8 + bounds.eventsToldMax));
  t.same([recent.truncated, recent.events.length], [[], 2]);
});

await t.test(
  'an entry of a fleet is shown once, though managers journal it at different times',
  async (t) => {
    const hosts = new Hosts();
    const timeline = fleetTimeline(hosts.cluster, everything);
    hosts.add('h1', 2, 'b', { op: 2 });
    hosts.add('h2', 1, 'a', { op: 1 });
    t.equal(await details(timeline), 'a b');
    hosts.add('h2', 2, 'b', { op: 2 });
    for (const node of ['h2', 'h3']) for (const detail of ['c', 'd']) hosts.add(node, 3, detail, { op: 3 });
    t.equal(await details(timeline), 'c d');
  },
);

t.test('--since', (t) => {
  t.same(
    ['90s', '10m', '2 h', '1d'].map((text) => -parseSince(text, 0) / 1000),
    [90, 600, 7200, 86_400],
  );
  t.equal(parseSince('2026-01-02T03:04:05.678Z', 0), Date.UTC(2026, 0, 2, 3, 4, 5, 678));
  t.equal(parseSince('2026-01-02T03:04:05+02:00', 0), Date.UTC(2026, 0, 2, 1, 4, 5));
  t.equal(parseSince('2026-01-02 03:04', 0), new Date(2026, 0, 2, 3, 4).getTime());
  t.equal(parseSince('2026-01-02', 0), new Date(2026, 0, 2).getTime());
  t.equal(parseSince('1w', 0), -7 * 86_400_000);
  for (const text of [
    '2026-01-02T03:04Z',
    '2026-01-02T04:04:00+0100',
    '2026-01-02 02:04 -01',
    '20260102T030400Z',
    '2026-01-02 03:04 UTC',
  ])
    t.equal(parseSince(text, 0), Date.UTC(2026, 0, 2, 3, 4), text);
  for (const text of ['', '10', '-1h', '1y', '2026-01-02T25:00Z', 'May', '2026-02-30', '12:00'])
    t.throws(() => parseSince(text, 0), { code: 'USAGE' }, text);
  t.end();
});

t.test('the table', (t) => {
  const at = '2026-01-02T03:04:05.678Z';
  const event = { at, node: 'h1', source: 'smartd', decision: 'note', reason: 'why', afterMs: 0 };
  const events = [
    { ...event, detail: 'two\nlines' },
    { ...event, detail: 'slow', durationMs: 125_000 },
    { ...event, detail: 'decided', afterMs: 3 },
  ] as EventRecord[];
  t.same(eventTable(events, ['h1']), [
    'TIME                      NODE  SOURCE        EVENT        DURATION  DETAIL',
    `${at}  h1    smartd        note         -         two lines: why`,
    `${at}  h1    smartd        note         2 min     slow: why`,
    `${at}  h1    smartd        note         3 ms      decided: why`,
  ]);
  t.end();
});
