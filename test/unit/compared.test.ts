/** When output may leave with `output.release: compared`: by whose word, and what is done about members whose word does not count. */
import t from 'tap';

import { ComparedRelease } from '../../src/engine/compared.js';
import { decodeInSync, encodeInSync, InSyncSet } from '../../src/guest/in-sync.js';
import type { ReleaseFacts } from '../../src/engine/release.js';
import { bounds } from '../../src/lib/bounds.js';
import type { DataPlane, Relied } from '../../src/ports/data-plane.js';
import { noStream, plainPeer, planFor } from '../support/peer-facts.js';

const self = 0;
const view = 3;

/** A primary with two backups, as far as the release of output knows them. */
class Primary {
  readonly set = new InSyncSet(true, 0);
  now = 1000;
  heldSince: number | null = null;
  unsaid = 0;
  differing = 0;
  rule = 0;
  passive = false;
  stream = { fed: 0b110, late: 0, current: 0 };
  /** The vm-sync of each backup's guest; 0: it has none. */
  guests = new Map([
    [1, 0],
    [2, 0],
  ]);
  sending: Omit<ReleaseFacts['sessions'][number], 'startedAt'> | null = null;
  failing: readonly number[] = [];
  whenUnprotected: 'serve' | 'hold' = 'serve';
  lively: readonly number[] = [];
  readonly away = new Set<number>();
  private done: string[] = [];
  private proposed: Uint8Array[] = [];
  private readonly release: ComparedRelease;

  constructor() {
    const plane = {
      propose: (_kind: number, payload: Uint8Array) => {
        this.done.push(`propose ${decodeInSync(payload)?.members.join(',')}`);
        this.proposed.push(payload);
      },
      releaseOutput: (_view: number, until: number | null, rule = 0, relied: readonly Relied[] = []) => {
        this.rule = rule;
        const who = relied.map(({ peer, since, covered }) => `${peer} since ${since} after ${covered}`);
        this.done.push(
          until === null ? 'all leaves' : who.length === 0 ? 'nothing leaves' : `by ${who.join(', ')}`,
        );
      },
    } as unknown as DataPlane;
    this.release = new ComparedRelease({ self, members: [0, 1, 2] }, this.set, {
      plane,
      log: () => undefined,
      sync: (peer) => this.done.push(`sync ${peer}`),
    });
  }

  /** Returns what was done. */
  tick(afterMs = 5): string[] {
    this.now += afterMs;
    const peers = [...this.guests].map(([node, syncOp]) => {
      const ready = syncOp > 0;
      return {
        node,
        reachable: !this.away.has(node),
        ready,
        whole: ready,
        ...plainPeer,
        syncOp,
        passive: this.passive,
      };
    });
    const progress = {
      gate: 'open',
      heldSince: this.heldSince,
      heldRule: this.rule,
      heldUnsaid: this.unsaid,
      heldDiffering: this.differing,
      stream: { ...noStream, ...this.stream },
    } as const;
    this.release.tick({
      now: this.now,
      view,
      leads: true,
      progress,
      peers,
      lively: this.lively,
      plan: planFor(peers, this.set, this.failing, this.whenUnprotected),
      sessions: this.sending === null ? [] : [{ ...this.sending, startedAt: this.now }],
    });
    return this.done.splice(0);
  }

  begins(peer: number, op: number, reason: 'asked' | 'turn' = 'asked'): void {
    this.sending = { session: op, peer, reason };
    this.release.captures({ session: op, peer, op, passive: this.passive });
  }

  ends(peer: number, op: number, until: number): void {
    this.guests.set(peer, op);
    this.release.copied({ session: op, peer, op }, until);
    this.sending = null;
  }

  copy(peer: number, op: number, until: number): void {
    this.begins(peer, op);
    this.ends(peer, op, until);
  }

  /** What was proposed comes through the log. */
  commit(): void {
    for (const payload of this.proposed.splice(0)) this.set.changes(view, payload);
  }

  /** Both backups are copies, and the set says so. */
  settle(): void {
    for (const peer of [1, 2]) {
      this.copy(peer, 10 * peer, peer);
      this.tick();
      this.commit();
      this.tick();
    }
  }
}

void t.test('nothing leaves before the entry that names who is relied on', async (t) => {
  const primary = new Primary();
  primary.tick();
  primary.copy(1, 10, 4);
  t.same(primary.tick(), ['propose 0,1']);
  t.same(primary.tick(), []);
  primary.commit();
  t.same(primary.tick(), ['by 1 since 10 after 4']);
});

void t.test('a member that joins is asked before the entry, and counts by itself behind it', async (t) => {
  const primary = new Primary();
  primary.tick();
  primary.copy(1, 10, 4);
  primary.tick();
  primary.commit();
  primary.tick();
  primary.begins(2, 20);
  t.same(primary.tick(), ['by 1 since 10 after 4, 2 since 20 after null'], 'from its capture on');
  primary.ends(2, 20, 9);
  t.same(primary.tick(), ['by 1 since 10 after 4, 2 since 20 after 9', 'propose 0,1,2']);
  primary.commit();
  t.same(primary.tick(), []);
});

void t.test('whoever joins a primary that is alone is asked from its capture on', async (t) => {
  const primary = new Primary();
  primary.tick();
  primary.heldSince = primary.now;
  primary.tick(bounds.releaseAloneMs + 10);
  primary.commit();
  t.ok(primary.tick().includes('all leaves'));
  primary.heldSince = null;
  primary.begins(1, 10);
  t.same(primary.tick(), ['by 1 since 10 after null']);
  primary.ends(1, 10, 40);
  t.same(primary.tick(), ['by 1 since 10 after 40', 'propose 0,1'], 'and not let go for a moment');
  primary.commit();
  t.same(primary.tick(), []);
});

void t.test(
  'one that is late or differs leaves the set, and goes on counting until that is committed',
  async (t) => {
    const primary = new Primary();
    primary.tick();
    primary.settle();
    primary.heldSince = primary.now;
    primary.unsaid = 1 << 2;
    t.same(primary.tick(bounds.comparedLateMs - 10), []);
    t.match(primary.tick(20), ['propose 0,1']);
    primary.commit();
    t.match(primary.tick(), [/^by 1 since 10 after 1$/]);
  },
);

void t.test('when nobody else is level, output waits for a copy, and not for ever', async (t) => {
  const primary = new Primary();
  primary.tick();
  primary.settle();
  primary.heldSince = primary.now;
  primary.differing = 0b110;
  t.same(primary.tick(), ['sync 2'], 'the newest copy needs the least');
  primary.begins(2, 30);
  t.same(
    primary.tick(),
    ['by 1 since 10 after 1, 2 since 30 after 2'],
    'what it said before the copy counts no more',
  );
  primary.ends(2, 30, 50);
  primary.differing = 0b010;
  t.match(primary.tick(), ['by 1 since 10 after 1, 2 since 30 after 50', 'propose 0,2']);
  primary.commit();
  t.match(primary.tick(), [/^by 2 since 30 after 50$/]);
  primary.differing = 0b110;
  primary.failing = [2];
  primary.tick(bounds.releaseAloneMs + 10);
  primary.commit();
  t.ok(primary.tick().includes('all leaves'), 'it goes on alone when the last one has failed');
});

void t.test('a primary without any other guest does not wait for a copy', async (t) => {
  const primary = new Primary();
  primary.tick();
  primary.settle();
  primary.guests.set(1, 0).set(2, 0);
  primary.tick(bounds.comparedLateMs + 10);
  primary.heldSince = primary.now;
  t.same(primary.tick(bounds.comparedLateMs - 10), []);
  t.same(primary.tick(20), ['propose 0']);
  primary.commit();
  t.ok(primary.tick().includes('all leaves'));
});

void t.test('a new primary relies on the members of the set that there was', async (t) => {
  const primary = new Primary();
  primary.guests.set(1, 10).set(2, 20);
  primary.set.changes(view - 1, encodeInSync({ members: [0, 2], count: 5 }));
  t.same(primary.tick(), ['nothing leaves', 'propose 0,2', 'sync 1']);
  primary.commit();
  t.match(primary.tick(), ['by 2 since 20 after 0']);
});

void t.test(
  'whoever has transferred leadership is relied on before it follows; one that was voted out is not',
  async (t) => {
    for (const lively of [[1], []]) {
      const primary = new Primary();
      primary.guests.set(1, 10).set(2, 20);
      primary.set.changes(view - 1, encodeInSync({ members: [0, 1, 2], count: 5 }));
      primary.away.add(1);
      primary.lively = lively;
      t.same(primary.tick(), ['nothing leaves', lively.length === 1 ? 'propose 0,1,2' : 'propose 0,2']);
      primary.commit();
      primary.away.delete(1);
      const then = primary.tick();
      t.equal(then.includes('sync 1'), lively.length === 0, then.join());
    }
  },
);

void t.test('load does not cost protection, a failure does', async (t) => {
  const waiting = (): Primary => {
    const primary = new Primary();
    primary.settle();
    primary.heldSince = primary.now;
    primary.differing = 0b110;
    return primary;
  };
  const slow = waiting();
  t.notOk(slow.tick(60_000).includes('propose 0'), 'output waits for healthy backups, however slow');
  slow.failing = [1, 2];
  t.ok(slow.tick().includes('propose 0'), 'not for those whose checkpoints keep failing');
  const holds = waiting();
  holds.failing = [1, 2];
  holds.whenUnprotected = 'hold';
  t.notOk(holds.tick(60_000).includes('propose 0'), 'unless it is to be held');
});

/** Both backups are passive, and member 2 has left the set for being late. */
function withLateBackup(): Primary {
  const primary = new Primary();
  primary.passive = true;
  primary.tick();
  primary.settle();
  primary.stream.late = 0b100;
  primary.tick();
  primary.commit();
  primary.tick();
  return primary;
}

void t.test('a late passive backup returns without a session, once it holds all that has left', async (t) => {
  const primary = withLateBackup();
  t.same(primary.set.current?.members, [0, 1]);
  t.same(primary.tick(2 * bounds.streamReturnMs), [], 'not while it is late');
  primary.stream.late = 0;
  t.same(primary.tick(), [], 'nor at once');
  t.same(primary.tick(bounds.streamReturnMs), ['by 1 since 10 after 1, 2 since 20 after 0']);
  t.same(primary.tick(), [], 'output waits for it first');
  primary.stream.current = 0b110;
  t.same(primary.tick(), ['propose 0,1,2']);
});

void t.test('the only passive backup in sync is replaced before it leaves the set', async (t) => {
  const primary = withLateBackup();
  primary.stream.late = 0b010;
  t.same(primary.tick(), ['by 1 since 10 after 1, 2 since 20 after 0']);
  primary.stream.current = 0b110;
  t.same(primary.tick(), ['propose 0,2']);
  primary.commit();
  t.same(primary.tick(), ['by 2 since 20 after 0']);
});

void t.test('a backup whose stream has ended needs a session', async (t) => {
  const primary = withLateBackup();
  primary.stream.fed = 0b010;
  t.same(primary.tick(bounds.releaseRetryMs), ['sync 2']);
});

void t.test('output does not wait for a spare backup that is slow to join the stream', async (t) => {
  const primary = withLateBackup();
  primary.begins(2, 30, 'turn');
  primary.heldSince = primary.now;
  t.same(primary.tick(), ['by 1 since 10 after 1, 2 since 30 after null']);
  t.same(primary.tick(bounds.streamLateMs), ['by 1 since 10 after 1']);
  primary.heldSince = null;
  primary.stream.late = 0;
  primary.ends(2, 30, 5);
  t.same(primary.tick(), [], 'it is not in sync by that');
  t.same(primary.tick(bounds.streamReturnMs), ['by 1 since 10 after 1, 2 since 30 after 0']);
  primary.stream.current = 0b110;
  t.same(primary.tick(), ['propose 0,1,2']);
});
