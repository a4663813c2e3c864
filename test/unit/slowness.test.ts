/** Measuring slow storage and links, and what waits for a write. */
import t from 'tap';

import { SetEntries } from '../../src/backups/set-entries.js';
import type { BackupsEffect, BackupsFacts, CommittedSet } from '../../src/backups/types.js';
import { RoundTrip } from '../../src/consensus/round-trip.js';
import type { Event } from '../../src/consensus/types.js';
import { Effects, type EffectsPorts } from '../../src/engine/effects.js';
import { StorageLatency, type StorageLatencyPorts } from '../../src/engine/members/storage-latency.js';
import { bounds } from '../../src/lib/bounds.js';
import { slowdownTexts } from '../../src/operations/observe/slowdown-text.js';

void t.test(
  'a vote leaves only when it is stored, and a failed write is retried with back-off',
  async (t) => {
    let now = 0;
    const deeds: string[] = [];
    const write = (): Promise<void> => {
      deeds.push(`write at ${now}`);
      return now < 500 ? Promise.reject(new Error('EIO')) : Promise.resolve();
    };
    const effects: Effects = new Effects({
      store: { write },
      plane: { sendMail: () => deeds.push('send') },
      clock: { now: () => now },
      log: (level: string) => deeds.push(level),
      stopped: () => false,
      onPersisted: () => undefined,
      step: ({ type }: Event) => {
        deeds.push(type);
        effects.run([]);
      },
    } as unknown as EffectsPorts);
    const message = { type: 'stale-view', currentView: 2 } as const;
    effects.run([
      { type: 'persist', state: { view: 2, votedFor: 1, recovering: false } },
      { type: 'send', to: 1, message },
    ]);
    for (const from of [1, 1, 2]) t.notOk(effects.admits({ type: 'mail', now, from, message }));
    t.ok(effects.admits({ type: 'peer-down', now, node: 2 }));
    for (; !effects.admits({ type: 'tick', now }); now += 50) await effects.idle();
    t.same(deeds, [
      'write at 0',
      'error',
      'write at 100',
      'write at 300',
      'write at 700',
      'persisted',
      'send',
      'mail',
    ]);
  },
);

void t.test('deadlines follow one slow fsync, the status only several, and both recover', async (t) => {
  let now = 0;
  const latency = new StorageLatency({ clock: { now: () => now } } as StorageLatencyPorts);
  const ok = (): Promise<'ok'> => Promise.resolve('ok');
  const volumes = latency.timed({ log: ok, images: ok });
  const after = async (...probesMs: number[]): Promise<number[]> => {
    for (const ms of probesMs) {
      const probe = volumes.log();
      now += ms;
      await probe;
    }
    return [latency.ownMs, latency.sustainedMs];
  };
  t.same(await after(1, 1, 2000), [2000, 1]);
  t.same(await after(2000, 60_000), [bounds.fsyncAllowedMaxMs, 2000]);
  t.same(await after(1, 1, 1), [0, 1]);
});

void t.test('a slow link stretches the lease, and neither a stall nor a rest does', async (t) => {
  const roundTrip = new RoundTrip();
  let now = 0;
  const stretchAfter = (ticks: number, tickMs: number, ageMs: number): number => {
    for (let tick = 0; tick < ticks; tick++)
      roundTrip.observe({ now: (now += tickMs), sentAt: now - ageMs, intervalMs: 40 });
    return roundTrip.stretchFor(40);
  };
  t.equal(stretchAfter(20, 150, 39), 1, 'an idle VM');
  t.equal(stretchAfter(1, 500, 300), 1, 'a stall');
  t.equal(stretchAfter(20, 5, 103), 8);
  t.equal(stretchAfter(1, 5, 2), 8, 'one quick renewal');
  t.equal(stretchAfter(2, 5, 2), 1);
});

void t.test('health names each cause once', async (t) => {
  const storage = (ms: number) => ({ code: 'STORAGE_SLOW', detail: `${ms} ms` }) as const;
  const texts = slowdownTexts([
    { node: 'h1', slowdowns: [{ code: 'LINK_SLOW', detail: '90 ms' }, storage(100)] },
    { node: 'h2', slowdowns: [storage(2000)] },
    { node: 'h3', slowdowns: [storage(100)] },
    { node: 'h4', slowdowns: [] },
  ]);
  t.same(texts, ['slow storage on h1, h3 (100 ms) and h2 (2000 ms)', 'slow links on h1 (90 ms)']);
});

void t.test('an in-sync set takes effect although its commit takes longer than a retry', async (t) => {
  const entries = new SetEntries();
  const proposals: BackupsEffect[] = [];
  const become = (now: number, committed: CommittedSet | null): boolean =>
    entries.become([0, 1], { now, committed, durable: [] } as unknown as BackupsFacts, proposals);
  entries.begin(3);
  for (let now = 0; now < 2000; now += 100) become(now, null);
  t.equal(proposals.length, 5, 'retries back off');
  t.ok(become(2000, { members: [0, 1], count: 1, view: 3 }));
});
