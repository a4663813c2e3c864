/** An initial sync from member 0 to member 1 continues through an election, but not for long without a primary. */
import t from 'tap';

import { transferOptions } from '../../src/transfer/defaults.js';
import { TransferTarget } from '../../src/transfer/target.js';
import type { PeerFacts } from '../../src/backups/types.js';
import type { SessionEffect, SourceEvent, TargetEvent } from '../../src/transfer/types.js';
import { sessionId } from '../../src/wire/transfer-messages.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const { failingMs, settledPages } = transferOptions(0);
const session = sessionId(1, 1);
const none = new Uint8Array();
const figures = {
  ...{ pages: 10, equal: 0, sent: 10, partial: 0, found: 0, bytes: 40_960, overheadBytes: 0 },
  ...{ digestNs: 1, waitNs: 1, refineNs: 1, moveNs: 1 },
};
const withoutGuest = { node: 1, reachable: true, running: false, upToDate: false, syncOp: 0, ...plainPeer };
const unled = { view: 2, canBeSource: false };
const reelected = { view: 2 };

type Tick = Partial<Extract<SourceEvent, { type: 'tick' }>>;

/** Its methods return the types of the effects. */
class Source {
  private readonly core = sourceWith();
  private readonly peer: PeerFacts;
  private now = 0;

  constructor(peer: Partial<PeerFacts> = {}) {
    this.peer = { ...withoutGuest, ...peer };
  }

  /** In the first round of view 1. A peer that has a replica gets a checkpoint, and no initial sync. */
  static copying(peer: Partial<PeerFacts> = {}): Source {
    const source = new Source(peer);
    const now = 0;
    source.tick(0);
    if (peer.upToDate === true) source.step({ type: 'request', now, peer: 1, cause: 'operator' });
    source.step({ type: 'opened', now, session, inbox: none });
    const message = { type: 'accept', session, based: false, inbox: none, ram: none } as const;
    source.step({ type: 'mail', now, from: 1, message });
    source.collected(0);
    return source;
  }

  get phase(): string | undefined {
    return this.core.running.find((one) => one.session === session)?.phase;
  }

  tick(ms: number, facts: Tick = {}): string[] {
    const now = (this.now += ms);
    return this.step({
      type: 'tick',
      now,
      view: 1,
      canBeSource: true,
      runs: true,
      peers: [this.peer],
      ...facts,
    });
  }

  roundDone(): string[] {
    return this.step({ type: 'round-done', now: this.now, session, figures });
  }

  collected(pages: number): string[] {
    return this.step({ type: 'collected', now: this.now, session, pages });
  }

  private step(event: SourceEvent): string[] {
    const out: SessionEffect[] = [];
    this.core.step(event, out);
    return out.map(({ type }) => type);
  }
}

const sourceAborts = ['close', 'send', 'record'];

void t.test('the source keeps copying, and proposes the vm-sync only as the primary', async (t) => {
  const source = Source.copying();
  t.same(source.tick(10, unled), []);
  t.same(source.roundDone(), ['collect']);
  t.same(source.collected(1), []);
  t.same(source.tick(failingMs / 2, unled), [], 'no vm-sync without leadership');
  t.same(source.tick(10, reelected), ['collect'], 'the guest has written meanwhile');
  t.same(source.collected(1), ['propose'], 'nothing is sent twice');
  t.equal(source.phase, 'syncing');
});

void t.test('a busy guest, whose vm-sync is due at once, gets none during an election', async (t) => {
  const [led, electing] = [Source.copying(), Source.copying()];
  for (const source of [led, electing]) source.roundDone();
  electing.tick(10, unled);
  t.same(led.collected(2 * settledPages), ['propose']);
  t.same(electing.collected(2 * settledPages), []);
});

void t.test('the source waits for its target to follow the new view', async (t) => {
  const source = Source.copying();
  t.same(source.tick(10, { ...reelected, peers: [{ ...withoutGuest, reachable: false }] }), []);
  t.same(source.tick(10, reelected), []);
  t.equal(source.phase, 'copying');
});

void t.test('the source aborts after too long without leadership, counted per election', async (t) => {
  const source = Source.copying();
  source.tick(10, unled);
  t.same(source.tick(failingMs - 1, unled), []);
  source.tick(1, reelected);
  source.tick(10, { ...unled, view: 3 });
  t.same(source.tick(failingMs - 1, { ...unled, view: 3 }), []);
  t.same(source.tick(1, { ...unled, view: 3 }), sourceAborts);
  t.equal(source.phase, undefined);
});

void t.test('the source aborts at once what cannot continue without leadership', async (t) => {
  t.same(Source.copying().tick(10, { ...unled, runs: false }), sourceAborts, 'its guest is gone');

  const checkpoint = Source.copying({ running: true, upToDate: true });
  t.equal(checkpoint.phase, 'copying');
  t.same(checkpoint.tick(10, unled), sourceAborts, 'a checkpoint pauses the guest of its target');

  const proposed = Source.copying();
  proposed.roundDone();
  t.same(proposed.collected(1), ['propose']);
  t.same(proposed.tick(10, unled), sourceAborts, 'its vm-sync may be lost');
});

void t.test('no transfer starts to a member whose QEMU or volume hangs', async (t) => {
  const source = new Source({ blocked: true });
  t.same(source.tick(0), []);
  t.same(source.tick(10, { peers: [withoutGuest] }), ['open']);
});

/** It receives from member 0, the primary of view 1. Its methods return the types of the effects. */
class Target {
  readonly core: TransferTarget;
  private now = 0;

  constructor(guest: 'none' | 'live') {
    const setting = { machine: () => 'pc', ramBytes: () => 4096, guest: () => guest };
    this.core = new TransferTarget(transferOptions(1), setting);
    this.tick(0, 1, 0);
    this.offer(1, 0);
    this.step({ type: 'prepared', now: 0, session, based: false });
    this.step({ type: 'opened', now: 0, session, inbox: none, ram: none, beside: guest === 'live' });
  }

  tick(ms: number, view: number, primary: number | null, sourceless = false): string[] {
    return this.step({ type: 'tick', now: (this.now += ms), view, primary, sourceless });
  }

  offer(view: number, from: number): string[] {
    const offer = { machine: 'pc', ramBytes: 4096, baseOp: 0, keep: false, key: none, inbox: none };
    const message = { type: 'offer', session: sessionId(view, 1), view, ...offer } as const;
    return this.step({ type: 'mail', now: this.now, from, message });
  }

  peerDown(): string[] {
    return this.step({ type: 'peer-down', now: this.now, peer: 0 });
  }

  arrived(): string[] {
    return this.step({ type: 'arrived', now: this.now, session, op: 9 });
  }

  private step(event: TargetEvent): string[] {
    const out: SessionEffect[] = [];
    this.core.step(event, out);
    return out.map(({ type }) => type).filter((type) => type !== 'trace');
  }
}

void t.test('the target keeps what it has received until its source leads again', async (t) => {
  const target = new Target('none');
  t.same(target.tick(10, 2, null), []);
  t.same(target.tick(10, 2, 2), [], 'also under another primary');
  t.same(target.tick(10, 3, 0), []);
  t.same(target.tick(2 * failingMs, 3, 0), []);
  t.same(target.arrived(), ['apply']);
});

void t.test('the target discards it when its source has not led for too long', async (t) => {
  const target = new Target('none');
  target.tick(failingMs / 2, 1, 0);
  t.same(target.tick(failingMs - 1, 2, null), []);
  t.same(target.tick(1, 2, null), ['close', 'discard', 'send']);
  t.equal(target.core.status, null);
});

void t.test("the offer of another primary ends the target's wait", async (t) => {
  const target = new Target('none');
  target.tick(10, 2, 2);
  t.same(target.offer(2, 2), ['close', 'send', 'prepare']);
  t.match(target.core.status, { peer: 2, id: sessionId(2, 1) });
});

void t.test('a target with an intact guest resumes it at once, for the failover', async (t) => {
  t.same(new Target('live').tick(10, 2, null), ['close', 'restore', 'send']);
});

void t.test('another source continues with what has arrived, if it comes soon', async (t) => {
  const orphan = new Target('none');
  t.same(orphan.peerDown(), ['close', 'send']);
  t.same(orphan.offer(1, 0), [], 'the closed session is not accepted again');
  t.same(orphan.arrived(), []);
  t.same(orphan.tick(failingMs - 1, 2, null), []);
  t.same(orphan.tick(1, 2, null), ['close', 'discard', 'send']);

  t.same(new Target('live').peerDown(), ['close', 'restore', 'send']);
});

void t.test('a half-filled guest does not wait for a primary that has none', async (t) => {
  const orphan = new Target('none');
  orphan.peerDown();
  t.same(orphan.tick(10, 2, 2, true), ['close', 'discard', 'send']);
  t.same(new Target('none').tick(10, 2, 2, true), ['close', 'discard', 'send']);
});
