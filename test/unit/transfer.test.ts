/**
 * State transfer, decided: source and target against each other, with everything between them slow, lost or
 * failing as a seed says. Judged from outside: the source's guest never stays stopped, a target is whole only with the
 * state of a session that went through, and once nothing fails any more it becomes whole.
 */
import t from 'tap';

import type { Cause } from '../../src/backups/types.js';
import { assert } from '../../src/lib/assert.js';
import { Random } from '../../src/lib/random.js';
import { noProgress } from '../../src/transfer/resync-source.js';
import type { TransferSource } from '../../src/transfer/source.js';
import { TransferTarget } from '../../src/transfer/target.js';
import { transferOptions } from '../../src/transfer/defaults.js';
import type { SessionEffect, SourceEvent, TargetEvent, TransferRecord } from '../../src/transfer/types.js';
import {
  decodeTransfer,
  encodeTransfer,
  sessionId,
  type SessionId,
  type TransferMessage,
} from '../../src/wire/transfer-messages.js';
import { decodeSessionMail, encodeSessionMail, type SessionMessage } from '../../src/wire/session-mail.js';
import { plainPeer } from '../support/peer-facts.js';
import { sourceWith } from '../support/transfer-source.js';

const none = new Uint8Array();
const figures = {
  ...{ pages: 10, equal: 3, sent: 6, partial: 2, found: 1, bytes: 17_000, overheadBytes: 300 },
  ...{ digestNs: 1, waitNs: 1, refineNs: 1, moveNs: 1 },
};

interface Due {
  readonly at: number;
  readonly run: () => void;
}

/** Primary 0 and member 1, and everything between. */
class Pair {
  now = 0;
  view = 1;
  readonly random: Random;
  failing = 0.05;
  losing = 0.1;
  readonly records: TransferRecord[] = [];
  /** The source's guest. */
  paused = false;
  pausedSince = 0;
  longestPause = 0;
  /** The target's guest: the session whose state it runs. */
  whole: SessionId = 0;
  wholeOp = 0;
  guest: 'none' | 'busy' | 'live' = 'none';
  /** What it was when the session began that may still be given up without a loss; 0: none. */
  before: SessionId = 0;
  /** Sessions that were given up and left the guest what it was. */
  restored = 0;
  nextOp = 1;
  /** Sessions whose state left the source complete, and the op it was taken at. */
  readonly sent = new Map<SessionId, number>();
  openAtTarget: SessionId = 0;
  connected = true;
  private readonly due: Due[] = [];
  private readonly source: TransferSource;
  private readonly target: TransferTarget;

  constructor(seed: number) {
    this.random = new Random(seed);
    this.source = sourceWith();
    const guest = (): typeof this.guest => this.guest;
    this.target = new TransferTarget(transferOptions(1), {
      machine: () => 'pc',
      ramBytes: () => 4096,
      guest,
    });
  }

  step(ms: number): void {
    this.now += ms;
    const ready = this.due.filter((one) => one.at <= this.now);
    this.due.splice(0, this.due.length, ...this.due.filter((one) => one.at > this.now));
    for (const one of ready) one.run();
    const whole = this.whole !== 0;
    const peers = [
      {
        node: 1,
        reachable: this.connected,
        running: true,
        upToDate: whole,
        ...plainPeer,
        syncOp: this.wholeOp,
      },
    ];
    this.toSource({ type: 'tick', now: this.now, view: this.view, canBeSource: true, peers });
    this.toTarget({ type: 'tick', now: this.now, view: this.view, primary: 0 });
    if (this.paused) this.longestPause = Math.max(this.longestPause, this.now - this.pausedSince);
  }

  ask(): void {
    this.toSource({ type: 'request', now: this.now, peer: 1, cause: 'operator' });
  }

  disconnect(): void {
    this.toSource({ type: 'peer-down', now: this.now, peer: 1 });
    this.toTarget({ type: 'peer-down', now: this.now, peer: 0 });
  }

  get idle(): boolean {
    return this.source.running.length === 0 && this.target.status === null && this.due.length === 0;
  }

  private later(run: () => void): void {
    this.due.push({ at: this.now + this.random.below(60), run });
  }

  private answer<Event extends SourceEvent | TargetEvent>(
    session: SessionId,
    to: (event: Event) => void,
    event: object,
    before: () => void = () => undefined,
  ): void {
    this.later(() => {
      const fails = this.random.chance(this.failing);
      if (!fails) before();
      const body = fails ? { type: 'failed', why: 'SYNC_MEMORY it was to be' } : event;
      to({ ...body, now: this.now, session } as unknown as Event);
    });
  }

  private mail(to: 'source' | 'target', message: SessionMessage): void {
    const copy = decodeSessionMail(encodeSessionMail('resync', message));
    assert(copy !== null, 'a message comes through');
    if (this.random.chance(this.losing)) return;
    this.later(() => {
      if (to === 'source') this.toSource({ type: 'mail', now: this.now, from: 1, message: copy });
      else this.toTarget({ type: 'mail', now: this.now, from: 0, message: copy });
    });
  }

  private readonly toSource = (event: SourceEvent): void => {
    const out: SessionEffect[] = [];
    this.source.step(event, out);
    for (const effect of out) this.onSource(effect);
  };

  private readonly toTarget = (event: TargetEvent): void => {
    const out: SessionEffect[] = [];
    this.target.step(event, out);
    for (const effect of out) this.onTarget(effect);
  };

  private onSource(effect: SessionEffect): void {
    assert(
      effect.kind === 'resync' && effect.role === 'source' && effect.type !== 'trace',
      'a step of the source',
    );
    const say = (session: SessionId, event: object, before?: () => void): void =>
      this.answer<SourceEvent>(session, this.toSource, event, before);
    switch (effect.type) {
      case 'send':
        return this.mail('target', effect.message);
      case 'open':
        return say(effect.session, { type: 'opened', inbox: none });
      case 'attach':
      case 'rebase':
      case 'limit-disks':
      case 'add-slice':
      case 'add-extents':
      case 'throttle':
        return;
      case 'collect':
        return say(effect.session, { type: 'collected', pages: this.random.below(2000) });
      case 'round':
        return say(effect.session, { type: 'round-done', figures });
      case 'propose': {
        const op = this.nextOp++;
        return say(effect.session, { type: 'held', op });
      }
      case 'capture':
        this.paused = true;
        this.pausedSince = this.now;
        this.sent.set(effect.session, effect.op);
        return say(effect.session, { type: 'captured', pauseMs: 0.2, bytes: 1, covered: 0 });
      case 'send-state':
        this.paused = false;
        return say(effect.session, { type: 'round-done', figures }, () => {
          if (this.openAtTarget !== effect.session) return;
          const op = this.sent.get(effect.session);
          this.answer<TargetEvent>(effect.session, this.toTarget, { type: 'arrived', op });
        });
      case 'close':
        this.paused = false;
        return;
      case 'record':
        this.records.push(effect.record);
        return;
    }
  }

  private onTarget(effect: SessionEffect): void {
    assert(effect.kind === 'resync', 'a step of a resync');
    const say = (session: SessionId, event: object, before?: () => void): void =>
      this.answer<TargetEvent>(session, this.toTarget, event, before);
    switch (effect.type) {
      case 'send':
        return this.mail('source', effect.message);
      case 'prepare':
        assert(effect.keep === (this.guest === 'live'), 'a guest that is there is kept');
        this.before = effect.keep ? this.whole : 0;
        if (!effect.keep) this.guest = 'busy';
        return say(effect.session, { type: 'prepared', based: false });
      case 'open':
        this.openAtTarget = effect.session;
        return say(effect.session, {
          type: 'opened',
          inbox: none,
          ram: none,
          beside: this.before !== 0 && this.random.chance(0.8),
        });
      case 'overwrite':
        assert(this.before !== 0, 'only a guest that was kept is given up');
        this.lose();
        this.guest = 'busy';
        return;
      case 'apply':
        this.lose();
        this.guest = 'busy';
        return say(effect.session, { type: 'applied' });
      case 'restore':
        assert(this.whole !== 0 && this.whole === this.before, 'what was there is what it was');
        this.before = 0;
        this.restored++;
        return;
      case 'load':
        return say(effect.session, { type: 'loaded' }, () => {
          this.whole = effect.session;
          this.wholeOp = effect.op;
          this.guest = 'live';
        });
      case 'close':
        this.openAtTarget = 0;
        return;
      case 'discard':
        assert(this.before === 0, 'a guest that was kept is not ended');
        this.guest = 'none';
        return this.lose();
      default:
        return;
    }
  }

  private lose(): void {
    this.before = this.whole = this.wholeOp = 0;
  }
}

void t.test('a target is filled, and a request fills it again', (t) => {
  const pair = new Pair(1);
  pair.failing = pair.losing = 0;
  for (let i = 0; i < 400 && !(pair.whole !== 0 && pair.idle); i++) pair.step(5);
  t.equal(pair.records.length, 1);
  const [record] = pair.records;
  t.equal(record?.ok, true);
  t.equal(record?.reason, 'fill');
  t.equal(record?.op, pair.wholeOp);
  t.ok((record?.rounds ?? 0) >= 2, 'one round reads the guest, and one the checkpoint');
  t.equal(record?.sent, 6 * (record?.rounds ?? 0));
  t.equal(record?.pauseMs, 0.2, 'the pause is that of the checkpoint');
  for (let i = 0; i < 100; i++) pair.step(5);
  t.equal(pair.records.length, 1, 'a member that is whole is left alone');
  pair.ask();
  for (let i = 0; i < 400 && pair.records.length < 2; i++) pair.step(5);
  t.equal(pair.records[1]?.ok, true);
  t.equal(pair.records[1]?.reason, 'asked');
  t.end();
});

void t.test('a guest that has parted is compared with all of its memory', (t) => {
  const source = sourceWith();
  const peers = [{ node: 1, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 17 }];
  const offered = (cause: Cause, view: number): unknown => {
    const out: SessionEffect[] = [];
    source.step({ type: 'tick', now: 0, view, canBeSource: false, peers }, out);
    source.step({ type: 'request', now: 0, peer: 1, cause }, out);
    source.step({ type: 'tick', now: 0, view, canBeSource: true, peers }, out);
    const session = source.running[0]?.session ?? 0;
    source.step({ type: 'opened', now: 0, session, inbox: new Uint8Array() }, out);
    source.step({ type: 'failed', now: 0, session, why: 'SYNC_MEMORY it was to be' }, out);
    return out.find((effect) => effect.type === 'send')?.message;
  };
  t.match(offered('operator', 1), { type: 'offer', baseOp: 17 });
  t.match(offered('diverged', 2), { type: 'offer', baseOp: 0 });
  t.end();
});

void t.test('a copy that is made in its turn gives way to one that is asked for', (t) => {
  let source = sourceWith();
  const out: SessionEffect[] = [];
  const peers = [1, 2, 3, 4].map((node) => {
    return { node, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 17 };
  });
  const tick = (now: number): void =>
    source.step({ type: 'tick', now, view: 1, canBeSource: true, peers }, out);
  const ask = (peer: number, cause: Cause, now: number): void => {
    source.step({ type: 'request', now, peer, cause }, out);
    tick(now);
  };
  const running = (): string[] => source.running.map(({ peer, reason }) => `${peer} ${reason}`).sort();
  const fillLanes = (): void => {
    tick(0);
    ask(2, 'mode', 0);
    for (const peer of [3, 4]) ask(peer, 'operator', 0);
  };
  fillLanes();
  t.same(running(), ['2 turn', '3 asked', '4 asked'], 'it runs on while a lane is free');
  ask(1, 'operator', 5);
  t.same(running(), ['1 asked', '3 asked', '4 asked']);
  t.equal(source.queue.requests.get(2), undefined, 'the other has to be given its turn anew');
  ask(2, 'operator', 10);
  t.same(running(), ['1 asked', '3 asked', '4 asked'], 'nothing else gives way');
  ask(2, 'mode', 15);
  t.equal(source.queue.requests.get(2), 'asked', 'a turn takes no request away');

  source = sourceWith();
  fillLanes();
  ask(2, 'operator', 30);
  ask(1, 'operator', 35);
  t.same(running(), ['2 asked', '3 asked', '4 asked'], 'one that is asked for meanwhile is no turn any more');
  t.end();
});

void t.test('with failures everywhere', (t) => {
  let failures = 0;
  let successes = 0;
  let restored = 0;
  for (let seed = 1; seed <= 300; seed++) {
    const pair = new Pair(seed);
    for (let i = 0; i < 4000; i++) {
      pair.step(5);
      if (pair.random.chance(0.002)) pair.disconnect();
      if (pair.random.chance(0.002)) pair.ask();
      if (pair.random.chance(0.001)) pair.view++;
      if (pair.whole !== 0)
        assert(pair.sent.get(pair.whole) === pair.wholeOp, `seed ${seed}: whole with the state of a session`);
    }
    pair.failing = pair.losing = 0;
    for (let i = 0; i < 20_000 && !(pair.idle && pair.whole !== 0); i++) pair.step(5);
    assert(pair.idle && pair.whole !== 0, `seed ${seed}: whole in the end`);
    assert(!pair.paused, `seed ${seed}: the source's guest runs`);
    assert(pair.longestPause <= 2_200, `seed ${seed}: it stood still for ${pair.longestPause} ms`);
    failures += pair.records.filter((record) => !record.ok).length;
    successes += pair.records.filter((record) => record.ok).length;
    restored += pair.restored;
  }
  t.ok(restored > 30, `${restored} left the guest what it was`);
  t.ok(failures > 300 && successes > 300, `${successes} sessions went through, ${failures} were given up`);
  t.end();
});

/** A source in its first round, from 4 on. */
function copying(ramBytes: number): Copying {
  const source = sourceWith({ ramBytes: () => ramBytes, baseOf: () => 0 });
  const out: SessionEffect[] = [];
  const peers = [{ node: 1, reachable: true, running: true, upToDate: false, ...plainPeer, syncOp: 0 }];
  const session = sessionId(1, 1);
  const tick = (now: number): void =>
    source.step({ type: 'tick', now, view: 1, canBeSource: true, peers }, out);
  tick(1);
  source.step({ type: 'opened', now: 2, session, inbox: none }, out);
  const accept = { type: 'accept', session, based: false, inbox: none, ram: none } as const;
  source.step({ type: 'mail', now: 3, from: 1, message: accept }, out);
  source.step({ type: 'collected', now: 4, session, pages: 0 }, out);
  return { source, session, out, tick };
}

interface Copying {
  readonly source: TransferSource;
  readonly session: SessionId;
  readonly out: SessionEffect[];
  readonly tick: (now: number) => void;
}

void t.test('the guest pauses only for its checkpoint, however long the link takes', (t) => {
  const { source, session, out, tick } = copying(4096);
  const step = (now: number, event: object): void =>
    source.step({ ...event, now, session } as SourceEvent, out);
  step(5, { type: 'round-done', figures });
  step(6, { type: 'collected', pages: 10 });
  t.equal(out.at(-1)?.type, 'propose', 'without a rest');
  step(21, { type: 'held', op: 7 });
  t.match(out.at(-1), { type: 'capture', op: 7, round: 2 });
  step(22, { type: 'captured', pauseMs: 0.3, bytes: 1, covered: 0 });
  t.equal(out.at(-1)?.type, 'send-state');
  for (let now = 1000; now < 60_000; now += 1000) {
    step(now, { type: 'progress', ...noProgress });
    tick(now);
  }
  step(60_000, { type: 'round-done', figures });
  t.notOk(source.isFailing(1, 60_001));
  const peers = [{ node: 1, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 7 }];
  source.step({ type: 'tick', now: 60_002, view: 1, canBeSource: true, peers }, out);
  t.match(out.at(-1), { record: { ok: true, pauseMs: 0.3, finalSent: figures.sent } });
  t.end();
});

void t.test('the repair of damaged extents overwrites nothing else', (t) => {
  const extents = [[5, 1]] as const;
  const repair = (based: boolean): SessionEffect[] => {
    const source = sourceWith();
    const out: SessionEffect[] = [];
    const peers = [{ node: 1, reachable: true, running: true, upToDate: true, ...plainPeer, syncOp: 17 }];
    const session = sessionId(1, 1);
    source.step({ type: 'tick', now: 1, view: 1, canBeSource: true, peers }, out);
    source.step({ type: 'request', now: 1, peer: 1, cause: 'checked', extents }, out);
    source.step({ type: 'opened', now: 2, session, inbox: none }, out);
    const accept = { type: 'accept', session, based, inbox: none, ram: none } as const;
    source.step({ type: 'mail', now: 3, from: 1, message: accept }, out);
    return out.filter(({ type }) => type === 'add-extents' || type === 'record');
  };
  t.has(repair(true), [{ type: 'add-extents', extents }]);
  t.match(repair(false), [{ record: { why: /not known what has changed/ } }]);
  t.end();
});

void t.test('a disk that may be the right one is not written over', (t) => {
  const source = sourceWith();
  const out: SessionEffect[] = [];
  let session = 0;
  let now = 1;
  const tick = (able: boolean, whole: boolean, differing: number[] = []): void => {
    const peers = [{ node: 1, reachable: true, running: true, upToDate: whole, ...plainPeer, syncOp: 17 }];
    source.step({ type: 'tick', now: (now += 10_000), view: 1, canBeSource: able, differing, peers }, out);
  };
  /** Why the session ends at once; undefined: it goes on. */
  const accepted = (based: boolean): string | undefined => {
    session = source.running[0]?.session ?? 0;
    source.step({ type: 'opened', now, session, inbox: none }, out);
    out.length = 0;
    const message = { type: 'accept', session, based, inbox: none, ram: none } as const;
    source.step({ type: 'mail', now, from: 1, message }, out);
    return out.find((effect) => effect.type === 'record')?.record.why;
  };
  tick(true, false, [1]);
  t.match(accepted(false), /no operator has chosen/, 'the cluster record keeps a finding for every primary');
  source.step({ type: 'request', now, peer: 1, cause: 'mended' }, out);
  tick(true, false, [1]);
  t.equal(accepted(false), undefined, 'an operator has chosen');
  t.end();
});

void t.test('a round of a large guest may take longer than any other step', (t) => {
  const large = 8 * 2 ** 30;
  const ramBytes = (): number => large;
  const { source, session, tick } = copying(large);
  tick(60_000);
  t.equal(source.running[0]?.phase, 'copying', 'the source waits for its round');
  tick(10 * 60_000);
  t.equal(source.running.length, 0, 'but not for ever');

  const target = new TransferTarget(transferOptions(1), {
    machine: () => 'pc',
    ramBytes,
    guest: () => 'none',
  });
  const taken: SessionEffect[] = [];
  const look = (now: number): void => target.step({ type: 'tick', now, view: 1, primary: 0 }, taken);
  look(1);
  const key = new Uint8Array(32);
  const offer = {
    type: 'offer',
    session,
    view: 1,
    machine: 'pc',
    ramBytes: ramBytes(),
    baseOp: 0,
    keep: false,
    key,
    inbox: none,
  } as const;
  target.step({ type: 'mail', now: 2, from: 0, message: offer }, taken);
  target.step({ type: 'prepared', now: 3, session, based: false }, taken);
  target.step({ type: 'opened', now: 4, session, inbox: none, ram: none, beside: true }, taken);
  target.step({ type: 'progress', now: 5, session, ...noProgress }, taken);
  look(60_000);
  t.equal(target.status?.phase, 'filling', 'the target waits for the pages');
  look(10 * 60_000);
  t.equal(target.status, null, 'but not for ever');
  t.end();
});

void t.test('a round over a slow link lasts as long as its pages keep leaving', (t) => {
  const { source, session, out, tick } = copying(4096);
  const setting = { machine: () => 'pc', ramBytes: () => 4096, guest: () => 'none' as const };
  const target = new TransferTarget(transferOptions(1), setting);
  const deliver = (now: number): void => {
    target.step({ type: 'tick', now, view: 1, primary: 0 }, []);
    for (const effect of out.splice(0))
      if (effect.type === 'send') target.step({ type: 'mail', now, from: 0, message: effect.message }, []);
  };
  deliver(5);
  target.step({ type: 'prepared', now: 6, session, based: false }, []);
  target.step({ type: 'opened', now: 7, session, inbox: none, ram: none, beside: true }, []);
  for (let now = 1000; now < 10 * 60_000; now += 1000) {
    source.step({ type: 'progress', now, session, ...noProgress }, out);
    tick(now);
    deliver(now);
  }
  t.equal(source.running[0]?.phase, 'copying');
  t.equal(target.status?.phase, 'filling');
  t.end();
});

void t.test('messages that are none', (t) => {
  const offer: TransferMessage = {
    type: 'offer',
    session: sessionId(1, 1),
    view: 1,
    machine: 'pc',
    ramBytes: 4096,
    baseOp: 0,
    keep: false,
    key: new Uint8Array(32).fill(7),
    inbox: new Uint8Array([1, 2]),
  };
  const bytes = encodeTransfer(offer);
  t.same(decodeTransfer(bytes), { ...offer, key: Buffer.from(offer.key), inbox: Buffer.from(offer.inbox) });
  const { session, view, machine, ramBytes, key, inbox } = offer;
  const verify: TransferMessage = { type: 'verify', session, view, machine, ramBytes, key, inbox };
  t.same(decodeTransfer(encodeTransfer(verify)), {
    ...verify,
    key: Buffer.from(key),
    inbox: Buffer.from(inbox),
  });
  t.equal(decodeTransfer(none), null);
  t.equal(decodeTransfer(new Uint8Array(5000)), null);
  const random = new Random(5);
  let taken = 0;
  for (let i = 0; i < 20_000; i++) {
    const broken = Uint8Array.from(bytes);
    const cut = random.chance(0.3) ? broken.subarray(0, random.below(broken.length)) : broken;
    if (cut.length > 0) cut[random.below(cut.length)] = random.below(256);
    if (decodeTransfer(cut) !== null) taken++;
  }
  t.ok(taken > 0, 'never throws, whatever the bytes');
  t.end();
});

void t.test('a whole guest is not given up for an offer of long ago', (t) => {
  const { offerRetryMs } = transferOptions(1);
  const session = sessionId(1, 1);
  const offer: TransferMessage = {
    ...{ type: 'offer', session, view: 1, machine: 'pc', ramBytes: 4096 },
    ...{ baseOp: 0, keep: false, key: new Uint8Array(32), inbox: none },
  };
  /** `beside`: there is room to keep the guest. Offers come at these times, the first when the session begins. */
  const effects = (guest: 'none' | 'live', beside: boolean, offers: readonly number[]): string[] => {
    const setting = { machine: () => 'pc', ramBytes: () => 4096, guest: () => guest };
    const target = new TransferTarget(transferOptions(1), setting);
    const out: SessionEffect[] = [];
    target.step({ type: 'tick', now: 0, view: 1, primary: 0 }, out);
    target.step({ type: 'mail', now: 1, from: 0, message: offer }, out);
    target.step({ type: 'prepared', now: 2, session, based: false }, out);
    target.step({ type: 'opened', now: 3, session, inbox: none, ram: none, beside }, out);
    for (const now of offers) target.step({ type: 'mail', now, from: 0, message: offer }, out);
    return out.map(({ type }) => type);
  };
  const accepted = ['prepare', 'open', 'send'];
  t.same(effects('none', false, []), accepted, 'there is nothing to lose');
  t.same(effects('live', true, []), accepted, 'the guest stays what it is');
  // After a pause all that came meanwhile is read at once.
  t.same(effects('live', false, [4, 4]), ['prepare', 'open']);
  t.same(
    effects('live', false, [4, 4 + offerRetryMs]),
    ['prepare', 'open', 'overwrite', 'send'],
    'the source lives',
  );
  t.end();
});
