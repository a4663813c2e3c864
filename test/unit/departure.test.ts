/** What a member does before systemd stops it. Members 0 and 1 run guests, 2 is a witness, and 0 leads. */
import t from 'tap';

import { Departure, type DepartureFacts, type DepartureReason } from '../../src/guest/departure.js';
import type { MemberStanding } from '../../src/guest/verdict.js';
import { bounds } from '../../src/lib/bounds.js';

const { departureSettleMs: settled, departureGraceMs: grace, departureMaxMs: most } = bounds;

interface Scene extends Partial<DepartureFacts> {
  readonly backup?: MemberStanding;
  readonly witness?: MemberStanding;
}

function factsOf({ backup = 'in-sync', witness = 'witness', ...changes }: Scene): DepartureFacts {
  const members = (['in-sync', backup, witness] as const).map((standing, node) => ({
    ...{ node, standing, neededFor: null },
    votes: standing !== 'unreachable',
  }));
  return {
    ...{ self: 0, departing: [], witnesses: [2], avoided: [], power: 'on', progress: '', isPressed: false },
    inSync: backup === 'in-sync' ? [1] : [],
    newest: (changes.self ?? 0) === 0 ? 'running' : null,
    led: { primary: 0, verdict: { serving: true, tolerated: 1, designed: 1, outage: null, members } },
    ...changes,
  };
}

/** The actions at these times. */
function actions(
  reason: DepartureReason,
  scene: Scene | ((now: number) => Scene),
  ...times: number[]
): string[] {
  const departure = new Departure(reason, 0);
  return times.map(
    (now) => departure.next(now, factsOf(typeof scene === 'function' ? scene(now) : scene)).action,
  );
}

void t.test('a restart tries one handover, and waits for nothing', async (t) => {
  t.same(actions('restart', {}, 0, 1), ['hand-over', 'go']);
  t.same(actions('restart', { backup: 'syncing' }, 0), ['go']);
  t.same(actions('restart', { departing: [1] }, 0), ['go']);
  t.same(actions('restart', { self: 2, backup: 'unreachable' }, 0), ['go']);
});

void t.test("the primary's host shuts down", async (t) => {
  t.same(actions('shutdown', {}, 0, settled), ['wait', 'hand-over']);
  t.same(
    actions('shutdown', { witness: 'unreachable' }, settled),
    ['hand-over'],
    'a paused guest keeps its memory',
  );
  t.same(actions('shutdown', { departing: [1] }, settled), ['shut-down']);
  t.same(actions('shutdown', { backup: 'unreachable' }, grace - 1, grace), ['wait', 'shut-down']);
  t.same(actions('shutdown', { backup: 'syncing' }, grace - 1, grace), ['wait', 'shut-down'], 'no progress');
  const progresses = (now: number): Scene => ({ backup: 'syncing', progress: String(now) });
  t.same(actions('shutdown', progresses, grace, most - 1, most), ['wait', 'wait', 'shut-down']);
  const leaves = (now: number): Scene => (now === 0 ? { departing: [1] } : { backup: 'unreachable' });
  t.same(
    actions('shutdown', leaves, 0, settled),
    ['wait', 'shut-down'],
    'one that has left is not waited for',
  );
  t.same(actions('shutdown', { power: 'going-off' }, most), ['wait']);
  t.same(actions('shutdown', { power: 'off' }, settled), ['go']);
});

void t.test('a host that shuts down does no worse than one that crashes', async (t) => {
  const late = settled + bounds.departureHandoverMs;
  t.same(
    actions('shutdown', {}, settled, late - 1, late),
    ['hand-over', 'hand-over', 'go'],
    'handovers fail',
  );
  t.same(actions('shutdown', { avoided: [1] }, settled), ['hand-over'], 'the only successor has had a fault');
  t.same(
    actions('shutdown', { backup: 'faulty', inSync: [1] }, settled, grace),
    ['wait', 'go'],
    'it has one now, and is in sync',
  );
  const returns = (now: number): Scene =>
    now === grace ? { backup: 'unreachable' } : { power: 'going-off' };
  t.same(actions('shutdown', returns, grace, grace + 1), ['shut-down', 'go'], 'it comes into sync late');
});

void t.test('every successor is tried, the preferred one first', async (t) => {
  const departure = new Departure('shutdown', 0);
  const facts = factsOf({ witness: 'in-sync', witnesses: [], inSync: [1, 2], avoided: [1] });
  t.same(
    [1, 2, 3].map((ms) => departure.next(settled + ms, facts).to),
    [2, 1, 2],
  );
});

void t.test('a plain stop never shuts the guest down', async (t) => {
  t.same(actions('stop', {}, 0), ['hand-over']);
  t.same(actions('stop', { backup: 'unreachable' }, 0), ['go']);
  t.same(actions('stop', { backup: 'syncing' }, 0, grace), ['wait', 'go']);
  t.same(actions('stop', { led: null }, 0, grace), ['wait', 'go']);
});

void t.test("another member's host shuts down", async (t) => {
  t.same(actions('shutdown', { self: 1 }, settled), ['go']);
  t.same(
    actions('shutdown', { self: 1, newest: 'running' }, settled),
    ['wait'],
    'its successor has not served',
  );
  t.same(actions('shutdown', { self: 2, departing: [0] }, settled, most), ['wait', 'wait']);
  t.same(actions('shutdown', { self: 2, backup: 'unreachable' }, settled, grace), ['wait', 'go']);
  t.same(actions('shutdown', { self: 1, departing: [2] }, settled), ['go']);
  t.same(actions('shutdown', { self: 2, departing: [1] }, settled), ['wait'], 'only one of the two goes');
});

void t.test('without a majority the newest guest is shut down where it is', async (t) => {
  const late = bounds.departureElectionMs + bounds.guestShutdownMs;
  t.same(actions('shutdown', { led: null }, settled, grace, late), ['wait', 'press-button', 'go']);
  t.same(actions('shutdown', { led: null, newest: null }, grace), ['go']);
});
