/** What a replica journals of elections, resyncs and requests. */
import { join } from 'node:path';
import t from 'tap';

import type { EventRecord } from '../../src/api/admin/events.js';
import type { Cause } from '../../src/backups/types.js';
import { Journal } from '../../src/daemon/observe/journal.js';
import { Recorder } from '../../src/daemon/observe/recorder.js';
import { withRequestLog } from '../../src/daemon/observe/request-log.js';
import { ElectionWatch } from '../../src/engine/activity.js';
import { bounds } from '../../src/lib/bounds.js';
import { FalconError } from '../../src/lib/errors.js';
import type { SessionEffect, TransferRecord } from '../../src/transfer/types.js';
import { reasonOf } from '../../src/backups/session-queue.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';
import { temporaryDirectory } from '../support/directory.js';

class Bench {
  now = 0;
  readonly events: EventRecord[] = [];
  readonly recorder = new Recorder({
    node: 'h1',
    names: ['h1', 'h2', 'h3'],
    view: () => 4,
    now: () => this.now,
    write: (event) => this.events.push(event),
  });

  session(facts: Partial<TransferRecord> & { cause: Cause }): void {
    const reason = reasonOf(facts.cause);
    const usual = { peer: 1, ok: true, based: true, why: '', bytes: 2048, pauseMs: 3, durationMs: 40 };
    this.recorder.observe({ type: 'session', record: { ...usual, reason, ...facts } as TransferRecord });
  }

  take(): string[] {
    return this.events.splice(0).map(({ detail, reason }) => `${detail}: ${reason}`);
  }
}

t.test('an election has its cause, and lasts from the last sign of a primary', (t) => {
  const watch = new ElectionWatch(0, 100);
  const elect = (now: number, view: number): unknown => {
    t.same(watch.roleChanged(now - 1, 'candidate', view - 1, ''), { type: 'candidate' });
    return watch.roleChanged(now, 'primary', view, 'elected');
  };
  t.same(elect(180, 1), { type: 'elected', cause: { type: 'startup' }, durationMs: 80 });
  t.same(watch.roleChanged(5000, 'backup', 1, 'no lease'), { type: 'stepped-down', reason: 'no lease' });
  t.same(elect(5300, 2), { type: 'elected', cause: { type: 'regained' }, durationMs: 300 });
  watch.roleChanged(6000, 'backup', 3, '');
  watch.heartbeat(1, 7000);
  watch.invite(1, 3);
  t.same(elect(7005, 4), { type: 'elected', cause: { type: 'transfer', from: 1 }, durationMs: 5 });
  watch.roleChanged(8000, 'backup', 5, '');
  watch.heartbeat(2, 9000);
  t.same(elect(9090, 6), { type: 'elected', cause: { type: 'timeout', of: 2 }, durationMs: 90 });
  t.end();
});

t.test('a failover has the cause of its election, and the sum of its parts', (t) => {
  const { recorder } = new Bench();
  recorder.observe({ type: 'elected', cause: { type: 'timeout', of: 2 }, durationMs: 70 });
  const event = { decision: 'failover', view: 4, reason: 'why' } as EventRecord;
  const takeover = { view: 4, openedAt: 0, detectMs: 60, electMs: 10, catchUpMs: 5, gateMs: 1 };
  t.match(recorder.explainFailover(event, takeover), {
    reason: 'why (the heartbeats of h3 stopped)',
    durationMs: 76,
  });
  t.equal(recorder.explainFailover(event, { ...takeover, view: 3 }), event);
  t.end();
});

t.test('routine checkpoints and repeated resyncs do not flood the journal', (t) => {
  const bench = new Bench();
  bench.session({ cause: 'output' });
  bench.session({ cause: 'spare', ok: false });
  bench.session({ cause: 'mended', continues: true });
  t.same(bench.take(), []);
  for (let i = 0; i < 2; i++) bench.session({ cause: 'fill', based: false });
  t.same(bench.take(), Array(2).fill('initial sync of h2 completed (2.0 KiB, pause 3 ms): it had no guest'));
  for (let i = 0; i < 5; i++) bench.session({ cause: 'diverged' });
  bench.session({ cause: 'diverged', ok: false, why: 'no reply' });
  t.match(bench.take(), { length: 2, 1: 'resync of h2 aborted (no reply): its output had diverged' });
  bench.now = bounds.eventsRepeatMs;
  bench.session({ cause: 'diverged' });
  t.match(bench.take(), [/diverged \(and 4 more since/]);
  t.end();
});

t.test('the journal names the caller of a resync', (t) => {
  const bench = new Bench();
  const peers = [{ node: 1, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 17 }];
  for (const cause of ['output', 'operator', 'console', 'handover'] as const) {
    const source = sourceWith();
    const out: SessionEffect[] = [];
    source.step({ type: 'tick', now: 0, view: 1, canBeSource: true, peers }, out);
    source.step({ type: 'request', now: 0, peer: 1, cause }, out);
    source.step({ type: 'peer-down', now: 1, peer: 1 }, out);
    const last = out.at(-1);
    if (last?.type === 'record' && last.kind === 'resync') bench.session(last.record);
  }
  t.match(bench.take(), [/output was waiting/, /an operator/, /console input/, /leadership/]);
  t.end();
});

await t.test('requests that change something are journaled with their outcome', async (t) => {
  const bench = new Bench();
  const handlers = withRequestLog(
    {
      reserve: () => ({ reserved: true }),
      'transfer-leader': () => Promise.resolve({ to: 'h2' }),
      sync: () => Promise.reject(new FalconError('SYNC_REFUSED', 'h3 runs no guest')),
      verify: () => Promise.reject(new FalconError('NOT_PRIMARY', '')),
    },
    bench.recorder,
  );
  t.same(handlers.reserve!({}), { reserved: true });
  t.same(await handlers['transfer-leader']!({ to: 'h2' }), { to: 'h2' });
  await t.rejects(handlers.sync!({ node: 'h3', whole: true }) as Promise<unknown>, { code: 'SYNC_REFUSED' });
  await t.rejects(handlers.verify!({ node: 'h2' }) as Promise<unknown>, { code: 'NOT_PRIMARY' });
  t.match(bench.events[0], { source: 'operator', decision: 'request', durationMs: Number });
  t.match(bench.take(), {
    length: 2,
    0: 'transfer-leader to=h2: done',
    1: /^sync node=h3 whole=true: SYNC_REFUSED: .*no guest$/,
  });
});

await t.test('a reboot is one line, however often its order is repeated', async (t) => {
  const bench = new Bench();
  const restart = withRequestLog({ 'restart-vm': () => ({ bootOp: 7 }) }, bench.recorder)['restart-vm']!;
  await restart({ how: 'reboot', forMs: 0 });
  for (const forMs of [9000, 8950, 8900]) await restart({ how: 'reboot', bootOp: 7, forMs });
  await restart({ how: 'reset', bootOp: 7, forMs: 9000 });
  t.same(bench.take(), ['restart-vm how=reboot: done', 'restart-vm how=reset: done']);
});

t.test('a journal continues its file, and writes nothing once it is closed', async (t) => {
  const path = join(temporaryDirectory(t), 'events');
  const first = new Journal<number>(path);
  first.write(1);
  await first.close();
  // It gets the same file descriptor.
  const second = new Journal<number>(path);
  first.write(2);
  second.write(3);
  t.same(second.read(), [1, 3]);
  await second.close();
  const third = new Journal<number>(path);
  t.same(third.read(), [1, 3]);
  await third.close();
});
