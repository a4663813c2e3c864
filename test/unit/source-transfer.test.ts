/** The source of a state transfer as it is carried out: what the guest is told waits for what the data plane does. */
import t from 'tap';

import { LastSyncSteps } from '../../src/engine/sessions/last-sync-steps.js';
import { GuestQueue } from '../../src/engine/vm/guest-queue.js';
import { SessionDriver } from '../../src/engine/sessions/driver.js';
import type { SessionPorts } from '../../src/engine/sessions/session-context.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import type { DataPlane, RoundFigures } from '../../src/ports/data-plane.js';
import type { GuestRunner } from '../../src/ports/guest.js';
import type { PeerFacts } from '../../src/backups/types.js';
import { bounds } from '../../src/lib/bounds.js';
import { transferOptions } from '../../src/transfer/defaults.js';
import { sessionId, sessionKeyBytes } from '../../src/wire/transfer-messages.js';
import { encodeSessionMail, type SessionMessage } from '../../src/wire/session-mail.js';
import { reasonOf } from '../../src/backups/session-queue.js';
import { noStream, plainPeer } from '../support/peer-facts.js';

const view = 3;
const peer = 0;
const session = sessionId(view, 1);
const none = new Uint8Array();
const mail = (message: SessionMessage): Uint8Array => encodeSessionMail('resync', message);
const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const figures: RoundFigures = {
  ...{ pages: 0, equal: 0, sent: 0, partial: 0, found: 0, bytes: 0, overheadBytes: 0 },
  ...{ digestNs: 0, waitNs: 0, refineNs: 0, moveNs: 0 },
};

/** Member 1 leads, and brings member 0 to a copy of its guest. */
class Bench {
  readonly told: string[] = [];
  readonly transfer: SessionDriver;
  readonly queue: GuestQueue;
  readonly keeper = {
    runs: true,
    state: { phase: 'running' },
    mute: false,
    suspected: false,
    has: (condition: string): boolean =>
      condition === 'quiet' ? this.keeper.mute : condition === 'suspected' && this.keeper.suspected,
  };
  private now = 1;

  constructor(takesCheckpoints = true) {
    const plane = new Proxy(
      {},
      {
        get: (_plane, name: string) => () => {
          if (name === 'progress') return { stream: { ...noStream, takesCheckpoints } };
          return void this.told.push(name);
        },
      },
    ) as DataPlane;
    const deed = (name: string) => (): Promise<{ pages: number }> => {
      this.told.push(name);
      return nextTurn().then(() => ({ pages: 0 }));
    };
    const guest = {
      pause: deed('pause'),
      resume: deed('resume'),
      dirtyStart: deed('dirtyStart'),
      dirtyCollect: deed('dirtyCollect'),
      saveState: deed('saveState'),
      ramBytes: 0,
      disks: [],
    } as unknown as GuestRunner;
    this.queue = new GuestQueue(
      { plane, guest, disks: null, log: () => undefined, stuck: () => undefined },
      () => '',
      () => true,
    );
    this.transfer = new SessionDriver(
      {
        core: transferOptions(1),
        machine: 'pc',
        files: { inbox: '', beside: '', dirty: () => '', state: '' },
        key: () => new Uint8Array(sessionKeyBytes),
        recordsMax: 4,
      },
      {
        plane,
        guest,
        keeper: this.keeper as unknown as SessionPorts['keeper'],
        queue: this.queue,
        disks: null,
        imagesHaveRoom: () => true,
        describeMachine: () => 'pc',
        wantsPassive: () => false,
        primary: () => 1,
        disksSynced: () => undefined,
        captures: () => undefined,
        loads: () => undefined,
        resynced: () => undefined,
        now: () => this.now,
        log: () => undefined,
      },
    );
  }

  async settle(): Promise<void> {
    for (let i = 0; i < 20; i++) await nextTurn();
  }

  tick(ms: number, whole = false, more: Partial<PeerFacts> = {}): void {
    this.now += ms;
    const peers = [
      { node: peer, reachable: true, running: true, upToDate: whole, ...plainPeer, syncOp: 0, ...more },
    ];
    this.transfer.tick({ view, primary: 1, leads: true, holdsBack: false, peers });
  }

  /** Up to where few pages are left. */
  async untilCopied(duringRound = (): unknown => null): Promise<void> {
    const { transfer } = this;
    this.tick(0);
    transfer.onPlaneEvent({ type: 'transfer-opened', session, inbox: none, ram: none, beside: false });
    transfer.onMessage(peer, mail({ type: 'accept', session, based: false, inbox: none, ram: none }));
    await this.settle();
    duringRound();
    this.tick(0);
    transfer.onPlaneEvent({ type: 'transfer-round', session, figures });
    await this.settle();
  }

  /** Up to where the vm-sync has been delivered. */
  async untilHeld(): Promise<void> {
    await this.untilCopied();
    this.told.length = 0;
    this.transfer.onPlaneEvent({ type: 'transfer-held', session, op: 5 });
  }

  captured(): void {
    this.transfer.onPlaneEvent({ type: 'transfer-captured', session, pauseMs: 0.2, bytes: 1, covered: 0 });
  }
}

void t.test('a resync sends its guest no command for the checkpoint', async (t) => {
  const bench = new Bench();
  await bench.untilHeld();
  await bench.settle();
  t.same(bench.told, ['transferCapture']);
  bench.captured();
  t.same(bench.told, ['transferCapture', 'transferSend'], 'before any later event');
});

void t.test(
  'nothing collects the dirty log while a checkpoint is taken, or waits for an aborted one',
  async (t) => {
    for (const isAborted of [false, true]) {
      const bench = new Bench();
      await bench.untilHeld();
      bench.queue.enqueue(async (guest) => void (await bench.queue.collect(guest, 0)));
      await bench.settle();
      t.notOk(bench.told.includes('dirtyCollect'));
      if (isAborted)
        bench.transfer.onMessage(peer, mail({ type: 'abandon', session, reason: 'of the target' }));
      else bench.captured();
      await bench.settle();
      t.ok(bench.told.includes('dirtyCollect'));
    }
  },
);

void t.test('a guest that takes no checkpoints is paused until its pages are copied', async (t) => {
  const bench = new Bench(false);
  await bench.untilHeld();
  await bench.settle();
  const commands = [
    'pause',
    'transferCollecting',
    'dirtyCollect',
    'saveState',
    'transferCollected',
    'transferCapture',
  ];
  t.same(bench.told.splice(0), commands);
  bench.captured();
  await bench.settle();
  t.same(bench.told, ['transferSend', 'resume', 'transferRelease']);
});

void t.test('the rest of a verification begins when the guest has answered', async (t) => {
  const bench = new Bench();
  const { transfer } = bench;
  bench.tick(0, true);
  void transfer.verify(peer);
  const session = transfer.find('verify', 'source')?.id ?? 0;
  transfer.onPlaneEvent({ type: 'transfer-opened', session, inbox: none, ram: none, beside: false });
  await bench.settle();
  transfer.onPlaneEvent({ type: 'transfer-taken', session });
  transfer.onMessage(peer, mail({ type: 'accept', session, based: false, inbox: none, ram: none }));
  transfer.onPlaneEvent({ type: 'transfer-held', session, op: 5 });
  await bench.settle();
  bench.told.length = 0;
  transfer.onPlaneEvent({ type: 'transfer-taken', session });
  for (let i = 0; i < 20; i++) await Promise.resolve();
  t.same(bench.told, ['resume']);
  await bench.settle();
  t.same(bench.told, ['resume', 'transferRelease']);
  t.equal(transfer.find('verify', 'source')?.phase, 'comparing');
});

void t.test('a verification has its turn though copies are asked for all the time', async (t) => {
  const bench = new Bench();
  const { transfer } = bench;
  bench.tick(0);
  const outcome = transfer.verify(peer);
  t.equal(transfer.find('verify', 'source'), null);
  transfer.onMessage(peer, mail({ type: 'abandon', session, reason: 'of the target' }));
  void transfer.request(peer, 'operator');
  t.equal(transfer.sending, null, 'another copy lets it go first');
  bench.tick(bounds.tickMs, true);
  t.match(transfer.find('verify', 'source'), { peer });
  t.equal(transfer.sending, null);
  transfer.onPeerDown(peer);
  t.match(await outcome, { ok: false });
  bench.tick(bounds.tickMs, true);
  t.match(transfer.sending, { peer }, 'then the copy has its own');
});

void t.test('a verification is refused when a transfer takes long', async (t) => {
  const bench = new Bench();
  const { transfer } = bench;
  bench.tick(0);
  const outcome = transfer.verify(peer);
  const another = transfer.verify(peer);
  t.same(await another, { refused: 'another verification runs' });
  bench.tick(bounds.transferProgressWaitMs - 1);
  t.equal(transfer.find('verify', 'source'), null);
  bench.tick(1);
  t.same(await outcome, { refused: 'a state transfer runs' });
});

void t.test('what was asked for counts though the session is over', async (t) => {
  const bench = new Bench(false);
  await bench.untilHeld();
  for (let i = 0; i < 20; i++) await Promise.resolve();
  bench.transfer.onMessage(peer, mail({ type: 'abandon', session, reason: 'of the target' }));
  await bench.settle();
  t.ok(bench.told.includes('transferCollected'), 'the changes are not lost');
  t.ok(
    bench.told.indexOf('resume') > bench.told.indexOf('saveState'),
    'and the guest goes on behind all of it',
  );
  t.equal(bench.told.filter((what) => what === 'saveState').length, 1);
});

void t.test('a guest that responds is not replaced by one that owes a response', async (t) => {
  const bench = new Bench();
  bench.keeper.mute = true;
  bench.tick(0, false, { responsive: true });
  t.same(bench.told, []);
  bench.keeper.mute = false;
  await bench.untilCopied(() => (bench.keeper.mute = true));
  t.ok(bench.told.includes('transferSync'), 'a guest that is replaced already has nothing to lose');
});

void t.test(
  'an initial sync outlasts a suspicion of the guest, and captures nothing meanwhile',
  async (t) => {
    const bench = new Bench();
    await bench.untilCopied(() => (bench.keeper.suspected = true));
    bench.tick(bounds.guardGraceMs);
    t.match(bench.transfer.sending, { session, phase: 'settling' });
    bench.keeper.suspected = false;
    bench.tick(bounds.tickMs);
    t.match(bench.transfer.sending, { session, phase: 'syncing' });
  },
);

void t.test('a client that waits in every guest delays no resync', async (t) => {
  for (const cause of ['operator', 'mode', 'diverged', 'checked', 'mended'] as const) {
    const bench = new Bench();
    bench.keeper.mute = true;
    bench.tick(0, true);
    bench.transfer.ask(peer, cause);
    bench.tick(bounds.tickMs, true);
    t.match(bench.transfer.sending, { session, reason: reasonOf(cause) });
    bench.keeper.suspected = true;
    bench.tick(bounds.tickMs, true, { mustStage: false });
    t.match(bench.transfer.sending, { session }, 'nor does a suspicion restart it');
  }
});

void t.test("a suspicion frees a successor, and does not fail the operator's request", async (t) => {
  const bench = new Bench();
  const tick = (): void => bench.tick(bounds.tickMs, true, { mustStage: true });
  tick();
  let answered = false;
  void bench.transfer.request(peer, 'operator').then(() => (answered = true));
  bench.keeper.suspected = true;
  tick();
  await bench.settle();
  t.same([bench.transfer.sending, answered], [null, false]);
  bench.keeper.suspected = false;
  tick();
  t.match(bench.transfer.sending, { reason: 'asked' });
});

void t.test('planted: a session that has lost its turn does not pause the guest', async (t) => {
  const bench = new Bench();
  bench.transfer.turns.ask(session + 1);
  await t.rejects(bench.untilHeld(), /one session at a time pauses/);
});

void t.test('planted: a source that ignores a change of the disks does not open a session', async (t) => {
  const bench = new Bench();
  void bench.transfer.betweenSessions(nextTurn, () => true);
  bench.tick(0, true);
  const { source } = bench.transfer['cores'];
  source.facts = { ...source.facts, canBeSource: true };
  t.throws(() => bench.transfer.ask(peer, 'operator'), /while the machine changes/);
});

void t.test('planted: a target that ignores an activation does not prepare its guest', async (t) => {
  const { transfer, keeper } = new Bench();
  transfer.tick({ view, primary: peer, leads: false, holdsBack: false, peers: [] });
  keeper.has = (condition) => condition === 'passive';
  transfer.activate('it is reserved');
  keeper.has = () => false;
  transfer.target.guestFor = () => 'live';
  const guest = { machine: 'pc', ramBytes: 0, baseOp: 0, keep: true };
  const offer = mail({ type: 'offer', session, view, ...guest, key: transfer.options.key(), inbox: none });
  t.throws(() => transfer.onMessage(peer, offer), /being activated/);
});

void t.test('planted: a last sync beside a running guest does not open', async (t) => {
  const { transfer } = new Bench();
  const disks = {} as NonNullable<SessionPorts['disks']>;
  const steps = new LastSyncSteps(transfer, transfer['ports'], disks, new DiskGenerations([1]));
  const open = { type: 'open', kind: 'last-sync', role: 'source', session, peer, key: none } as const;
  t.throws(() => steps.carryOut(open), /after QEMU has stopped/);
});
