/** What `guard.notify` is told of a state that flaps. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { EventRecord } from '../../src/api/admin/events.js';
import { FlapFilter, type Notification } from '../../src/daemon/observe/flap-filter.js';
import { Notifier } from '../../src/daemon/observe/notifier.js';
import { bounds } from '../../src/lib/bounds.js';
import { Random } from '../../src/lib/random.js';
import { temporaryDirectory } from '../support/directory.js';
import { MockClock } from '../support/mock-clock.js';

function eventOf(decision: EventRecord['decision'], reason = ''): EventRecord {
  return {
    ...{ at: '', node: 'h1', view: 1, source: 'cluster', scope: 'service', severity: 'corrected' },
    ...{ decision, detail: decision, reason, afterMs: 0 },
  };
}

const flaps = (count: number): EventRecord[] =>
  Array.from({ length: count }, (_, i) => eventOf(i % 2 === 0 ? 'unprotected' : 'protected'));

/** One event every 1.5 s, and then silence. */
function filtered(events: readonly EventRecord[]): Notification[] {
  const filter = new FlapFilter();
  const sent = events.flatMap((event, i) => [...filter.tick(1500 * i), ...filter.take(event, 1500 * i)]);
  return [...sent, ...filter.tick(1500 * events.length + bounds.notifyStableMs)];
}

await t.test('a witness that flaps 23 times causes four notifications', async (t) => {
  t.same(
    filtered(flaps(46)).map(({ detail }) => detail),
    ['unprotected', 'protected', 'unprotected', 'protected; it has changed 43 times in 1 min'],
  );
  t.equal(filtered(flaps(2400)).length, 14, 'and two more every ten minutes');
});

await t.test('a new fault passes at once, and other events keep their place', async (t) => {
  const events = [...flaps(6), eventOf('unprotected', 'DISKS_DIFFER'), eventOf('protected'), eventOf('halt')];
  t.match(filtered(events).slice(3), [
    { reason: 'DISKS_DIFFER', count: 4 },
    { decision: 'protected' },
    { decision: 'halt' },
  ]);
});

await t.test('whatever the events, no alarm is late, and the final state and the count arrive', async (t) => {
  const levels = ['protected', 'degraded', 'unprotected'] as const;
  const random = new Random(1);
  const filter = new FlapFilter();
  const sent: Notification[] = [];
  const rankOf = (event?: EventRecord): number => levels.findIndex((level) => level === event?.decision);
  let [now, late, last] = [0, 0, eventOf('protected')];
  for (let i = 0; i < 5000; i++) {
    now += random.float() ** 8 * 2 * bounds.notifyStableMs;
    last = eventOf(levels[Math.floor(3 * random.float())]!);
    sent.push(...filter.tick(now), ...filter.take(last, now));
    if (rankOf(sent.at(-1)) < rankOf(last)) late++;
  }
  sent.push(...filter.tick(now + bounds.notifyStableMs));
  t.same(
    [late, sent.at(-1)?.decision, sent.reduce((sum, { count }) => sum + count, 0)],
    [0, last.decision, 5000],
  );
});

await t.test('the program gets the summary, unless another primary reports by then', async (t) => {
  const clock = new MockClock(t);
  const file = join(temporaryDirectory(t), 'sent');
  writeFileSync(file, '');
  let follows = false;
  const program = ['sh', '-c', 'echo $FALCON_DECISION $FALCON_COUNT >>$0', file];
  const notifier = new Notifier(
    program,
    // The clock jumps while programs are still exiting.
    (text) => t.match(text, 'timed out'),
    () => follows,
  );
  const lines = (): string[] => readFileSync(file, 'utf8').split('\n').slice(0, -1);
  const flapAndSettle = async (expected: number, isDeposed: boolean): Promise<void> => {
    for (const event of flaps(10)) notifier.notify(event);
    await clock.until(() => lines().length === expected, 1);
    follows = isDeposed;
    clock.advance(bounds.notifyStableMs + bounds.notifyTickMs);
  };
  await flapAndSettle(3, false);
  t.ok(await clock.until(() => lines().includes('protected 7'), 1));
  await flapAndSettle(7, true);
  notifier.notify(eventOf('boot'));
  t.ok(await clock.until(() => lines().includes('boot 1'), 1));
  t.equal(lines().length, 8);
});
