/** When output may leave with `output.release: synchronised`: what is proposed, what is asked for, and in which order. */
import t from 'tap';

import { decodeInSync, encodeInSync, InSyncSet } from '../../src/guest/in-sync.js';
import { Release } from '../../src/engine/release.js';
import type { ReleaseFacts } from '../../src/engine/release.js';
import { bounds } from '../../src/lib/bounds.js';
import type { DataPlane } from '../../src/ports/data-plane.js';
import { noStream, plainPeer, planFor } from '../support/peer-facts.js';

const self = 0;
const view = 3;

/** A primary with two backups, as far as the release of output knows them. */
class Primary {
  readonly set = new InSyncSet(true, 0);
  now = 1000;
  heldSince: number | null = null;
  backups: number[];
  private readonly members: readonly number[];
  sending: Omit<ReleaseFacts['sessions'][number], 'startedAt'> | null = null;
  failing: readonly number[] = [];
  whenUnprotected: 'serve' | 'hold' = 'serve';
  /** What was done, in its order. */
  done: string[] = [];
  private proposed: Uint8Array[] = [];
  private readonly release: Release;

  constructor(members = 3) {
    this.members = [...Array(members).keys()];
    this.backups = this.members.slice(1);
    const plane = {
      propose: (_kind: number, payload: Uint8Array) => {
        this.done.push(`propose ${decodeInSync(payload)?.members.join(',')}`);
        this.proposed.push(payload);
      },
      releaseOutput: (_view: number, until: number | null) => this.done.push(`release ${until ?? 'all'}`),
    } as unknown as DataPlane;
    this.release = new Release({ self, members: this.members }, this.set, {
      plane,
      log: () => undefined,
      sync: (peer, reason) => this.done.push(`${reason === 'turn' ? 'turn' : 'sync'} ${peer}`),
    });
  }

  /** Returns what was done. */
  tick(afterMs = 5): string[] {
    this.now += afterMs;
    const peers = this.members
      .filter((node) => node !== self)
      .map((node) => {
        const ready = this.backups.includes(node);
        return { node, reachable: ready, ready, whole: ready, ...plainPeer, syncOp: 0 };
      });
    const progress = {
      gate: 'open',
      heldSince: this.heldSince,
      heldRule: 0,
      heldUnsaid: 0,
      heldDiffering: 0,
      stream: noStream,
    } as const;
    this.release.tick({
      now: this.now,
      view,
      leads: true,
      progress,
      peers,
      lively: [],
      plan: planFor(peers, this.set, this.failing, this.whenUnprotected),
      sessions: this.sending === null ? [] : [{ ...this.sending, startedAt: this.now }],
    });
    return this.done.splice(0);
  }

  /** A state transfer to the member begins and ends. */
  copy(peer: number, session: number, until: number): void {
    this.begins(session, peer);
    this.ends(peer, session, until);
  }

  begins(session: number, peer = 1): void {
    this.release.captures({ session, peer, op: 1 });
  }

  ends(peer: number, session: number, until: number): void {
    this.release.copied({ peer, session, op: 1 }, until);
  }

  /** What was proposed comes through the log. */
  commit(): void {
    for (const payload of this.proposed.splice(0)) this.set.changes(view, payload);
  }
}

t.test('output waits for a copy, then for the entry', (t) => {
  const primary = new Primary();
  t.same(primary.tick(), [], 'nobody asks for a copy while nothing waits');
  primary.heldSince = primary.now;
  t.same(primary.tick(), ['sync 1']);
  t.same(primary.tick(), []);
  primary.copy(1, 7, 40);
  t.same(primary.tick(), ['propose 0,1', 'sync 1']);
  t.same(primary.tick(), [], 'not before it is committed');
  primary.commit();
  t.same(primary.tick(), ['release 40']);
  primary.copy(1, 8, 60);
  t.same(primary.tick()[0], 'release 60', 'the same members need no other entry');
  t.end();
});

t.test('another member takes the place of one that is gone, entry first', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  primary.tick();
  primary.copy(1, 7, 40);
  primary.tick();
  primary.commit();
  t.ok(primary.tick().includes('release 40'));
  primary.backups = [2];
  t.ok(primary.tick(bounds.releaseRetryMs).includes('sync 2'));
  primary.copy(2, 8, 70);
  t.ok(primary.tick().includes('propose 0,2'));
  t.notOk(primary.tick().includes('release 70'));
  primary.commit();
  t.ok(primary.tick().includes('release 70'));
  t.end();
});

t.test('the others are made copies in their turn', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  primary.tick();
  primary.copy(1, 7, 40);
  primary.tick();
  primary.commit();
  t.same(primary.tick(), ['release 40']);
  primary.heldSince = null;
  t.same(primary.tick(bounds.releaseTurnMs), ['turn 2']);
  primary.copy(2, 8, 40);
  t.same(primary.tick(), ['propose 0,1,2'], 'all that has left is known to both');
  primary.commit();
  t.same(primary.tick(), []);
  primary.heldSince = primary.now;
  t.same(primary.tick(), ['propose 0,1', 'sync 1'], 'the other will lack what waits');
  primary.copy(1, 9, 60);
  t.notOk(primary.tick().includes('release 60'), 'not before it is committed');
  primary.commit();
  t.ok(primary.tick().includes('release 60'));
  primary.heldSince = primary.now + bounds.releaseTurnMs;
  t.same(primary.tick(bounds.releaseTurnMs), ['turn 2'], 'the turn of the other');
  primary.sending = { session: 12, peer: 2, reason: 'turn' };
  t.same(primary.tick(), []);
  t.same(primary.tick(bounds.releaseYieldMs), ['sync 1'], 'what waits is not held up by it');
  t.end();
});

t.test('with five members one that is away for a moment does not make the set smaller', (t) => {
  const primary = new Primary(5);
  primary.heldSince = primary.now;
  primary.tick();
  primary.copy(1, 6, 40);
  primary.copy(2, 7, 40);
  t.ok(primary.tick().includes('propose 0,1,2'));
  primary.commit();
  primary.tick();
  primary.heldSince = null;
  primary.backups = [1, 3, 4];
  t.notOk(primary.tick().some((one) => one.startsWith('propose')));
  t.same(primary.tick(bounds.releaseTurnMs), ['turn 3']);
  primary.copy(3, 8, 40);
  t.ok(primary.tick().includes('propose 0,1,3'));
  primary.commit();
  t.same(primary.tick(bounds.releaseTurnMs), ['turn 4'], 'the one that was a copy the longest ago');
  t.end();
});

t.test('alone after a while, and not before an entry says so', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  primary.tick();
  primary.heldSince = primary.now;
  t.notOk(primary.tick(bounds.releaseAloneMs - 10).some((one) => one.startsWith('propose')));
  t.ok(primary.tick(20).includes('propose 0'));
  t.notOk(primary.tick().includes('release all'));
  primary.commit();
  t.ok(primary.tick().includes('release all'));
  t.end();
});

t.test('a member that is out of reach for a moment is waited for', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  primary.tick();
  primary.copy(1, 7, 40);
  primary.tick();
  primary.commit();
  primary.tick();
  primary.backups = [];
  primary.heldSince = primary.now;
  t.same(primary.tick(bounds.releaseAloneMs - 10), []);
  t.same(primary.tick(20), ['propose 0']);
  t.end();
});

t.test('a member that does not become a copy lets another go first', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  t.same(primary.tick(), ['sync 1']);
  t.same(primary.tick(bounds.releaseRetryMs), ['sync 2']);
  t.end();
});

t.test('after a while fewer copies will do', (t) => {
  const primary = new Primary(5);
  primary.heldSince = primary.now;
  primary.tick();
  primary.copy(1, 7, 40);
  t.notOk(
    primary.tick().some((one) => one.startsWith('propose')),
    'two are wanted',
  );
  t.ok(primary.tick(bounds.releaseAloneMs).includes('propose 0,1'));
  primary.commit();
  t.ok(primary.tick().includes('release 40'));
  t.end();
});

t.test('a copy of a state that more has left since counts for nothing', (t) => {
  const primary = new Primary();
  primary.heldSince = primary.now;
  primary.tick();
  primary.begins(7);
  primary.tick(bounds.releaseAloneMs + 5);
  primary.commit();
  t.ok(primary.tick().includes('release all'));
  primary.heldSince = null;
  primary.ends(1, 7, 40);
  t.notOk(primary.tick().some((one) => one.startsWith('propose')));
  t.end();
});

t.test('who may serve', (t) => {
  const set = new InSyncSet(true, 0);
  t.ok(set.membership(1) === 'in', 'before anything has left, all are alike');
  set.changes(view, encodeInSync({ members: [0, 2], count: 1 }));
  t.same(
    [0, 1, 2].map((member) => set.membership(member) === 'in'),
    [true, false, true],
  );
  set.changes(view, Uint8Array.of(1));
  t.notOk(set.membership(1) === 'in', 'an entry of another form changes nothing');
  const restarted = new InSyncSet(true, 50);
  t.notOk(restarted.membership(0) === 'in', 'nobody is known to be, until the log says more');
  restarted.hears({ inSync: set.told, asOf: 49 } as Parameters<InSyncSet['hears']>[0]);
  t.notOk(restarted.membership(0) === 'in', 'the other has read less than this one held');
  restarted.hears({ inSync: set.told, asOf: 50 } as Parameters<InSyncSet['hears']>[0]);
  t.ok(restarted.membership(0) === 'in');
  restarted.passedOver(90);
  t.notOk(restarted.membership(0) === 'in', 'it has not read who is in the set');
  set.booted();
  t.ok(set.membership(1) === 'in', 'a new life of the VM');
  t.end();
});
