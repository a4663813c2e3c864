/** The resyncs of several VMs that share hosts, on a counted clock. */
import { readdirSync, writeFileSync } from 'node:fs';

import t from 'tap';

import { TurnFiles } from '../../src/adapters/host/turn-files.js';
import { HostTurn } from '../../src/backups/host-turn.js';
import { SessionQueue } from '../../src/backups/session-queue.js';
import type { Cause } from '../../src/backups/types.js';
import { ResyncTurns } from '../../src/engine/backups/resync-turns.js';
import type { RankedMember } from '../../src/guest/rank.js';
import { bounds } from '../../src/lib/bounds.js';
import type { Ticket, TurnBoard } from '../../src/ports/turn-board.js';
import { transferOptions } from '../../src/transfer/defaults.js';
import { type GuestReport, noGuest } from '../../src/wire/engine-mail.js';
import { temporaryDirectory } from '../support/directory.js';
import { plainPeer } from '../support/peer-facts.js';

const stepMs = 100;
const resyncMs = 2000;

class Host {
  private readonly tickets = new Map<TurnBoard, Ticket | null>();

  board(): TurnBoard {
    const board: TurnBoard = {
      post: (ticket) => void this.tickets.set(board, ticket),
      others: () => [...this.tickets].flatMap(([owner, ticket]) => (owner === board ? [] : (ticket ?? []))),
    };
    return board;
  }
}

function member(node: number, report: Partial<GuestReport> = { phase: 'running' }): RankedMember {
  const rank = report.phase === 'running' ? 'eligible' : 'none';
  const facts = { witness: false, mayHoldSince: 0, overdue: false, guestOverdue: false, apart: false };
  return { node, rank, set: 'in', report: { ...noGuest, ...report }, ...facts };
}

const usual = { hasBackup: false, takesMs: resyncMs, returnsAt: 0, servesAt: 0, starts: true };

/** Member 0 is its primary, and member 1 returns without a guest. */
class Vm {
  startedAt = Infinity;
  private readonly ends: readonly [ResyncTurns, ResyncTurns];
  private readonly plan: typeof usual;

  constructor(source: Host, target: Host, plan: Partial<typeof usual> = {}) {
    this.ends = [new ResyncTurns(source.board()), new ResyncTurns(target.board())];
    this.plan = { ...usual, ...plan };
  }

  step(now: number): void {
    const { hasBackup, takesMs, returnsAt, servesAt, starts } = this.plan;
    if (now < returnsAt) return;
    const [source, target] = this.ends;
    const phase = now < this.startedAt ? 'absent' : now < this.startedAt + takesMs ? 'receiving' : 'running';
    const returned = member(1, {
      phase,
      syncOp: Number(phase === 'running'),
      resyncTurn: target.report(phase),
    });
    const members = [member(0), returned, ...(hasBackup ? [member(2)] : [])];
    for (const [node, turns] of this.ends.entries()) {
      const survey = { members, own: members[node]!, others: members.toSpliced(node, 1) };
      const sessions = { targets: phase === 'receiving' ? [1] : [], receives: phase === 'receiving' };
      turns.tick({ now, primary: 0, serves: node === 0 && now >= servesAt, survey, ...sessions });
    }
    if (starts && phase === 'absent' && !source.isQueued(returned.report!)) this.startedAt = now;
  }
}

/** When the resync of each has started. */
function run(vms: readonly Vm[], forMs = 60_000): number[] {
  for (let now = 0; now < forMs; now += stepMs) vms.forEach((vm, at) => vm.step(now + at));
  return vms.map(({ startedAt }) => startedAt);
}

function areInTurn(starts: readonly number[]): boolean {
  return starts.every((at, index) => at < Infinity && at >= (starts[index - 1] ?? -Infinity) + resyncMs);
}

void t.test('a host receives one resync at a time, and sends one at a time', async (t) => {
  const host = new Host();
  t.ok(areInTurn(run([0, 1, 2].map(() => new Vm(new Host(), host)))));
  t.ok(areInTurn(run([0, 1, 2].map(() => new Vm(host, new Host())))));
});

void t.test('an unprotected VM waits for no protected one, and those wait for it', async (t) => {
  const [a, b] = [new Host(), new Host()];
  const plans = [{ hasBackup: true }, { hasBackup: true }, { returnsAt: 1000 }, { returnsAt: 1500 }];
  const [running, waiting, first, second] = run(plans.map((plan) => new Vm(a, b, plan)));
  t.ok(first! < running! + resyncMs);
  t.ok(areInTurn([first!, second!, waiting!]));
});

void t.test('hosts that send to each other do not deadlock', async (t) => {
  const hosts = [new Host(), new Host(), new Host()];
  const pairs = hosts.flatMap((from) => hosts.filter((to) => to !== from).map((to) => [from, to] as const));
  const vms = pairs.flatMap((pair) => [true, false].map((hasBackup) => new Vm(...pair, { hasBackup })));
  t.ok(Math.max(...run(vms)) < vms.length * resyncMs);
});

void t.test('a failover goes first, and nothing holds up the others for ever', async (t) => {
  const cases = [
    [{ servesAt: 3000, starts: false, hasBackup: true }, 3000],
    [{ servesAt: Infinity }, bounds.turnFailoverMs],
    [{ starts: false }, bounds.turnUnusedMs],
    [{ takesMs: Infinity }, bounds.turnMaxMs],
  ] as const;
  for (const [plan, waitMs] of cases) {
    const [a, b] = [new Host(), new Host()];
    const [, startedAt] = run(
      [new Vm(a, 'servesAt' in plan ? new Host() : b, plan), new Vm(a, b)],
      waitMs + 1000,
    );
    t.ok(startedAt! >= waitMs && startedAt! < Infinity, `after ${waitMs} ms`, { startedAt });
  }
});

void t.test('unprotected VMs whose resyncs cannot start do not starve a protected one', async (t) => {
  const [a, b] = [new Host(), new Host()];
  const stuck = [0, 1, 2].map(() => new Vm(a, b, { starts: false }));
  t.ok(run([...stuck, new Vm(a, b, { hasBackup: true })]).at(-1)! < Infinity);
});

void t.test('a resync that output or an operator waits for takes no turn', async (t) => {
  const causes: Cause[] = ['fill', 'spare', 'diverged', 'output', 'operator', 'checked', 'mended'];
  const peer = { ...plainPeer, node: 1, reachable: true, running: true, upToDate: false, syncOp: 1 };
  const starting = (queued: 'unless-urgent' | 'unawaited'): Cause[] =>
    causes.filter((cause) => {
      const queue = new SessionQueue(transferOptions(0));
      queue.request(1, cause);
      return queue.next(0, [{ ...peer, queued }], []) !== null;
    });
  t.same(starting('unless-urgent'), ['output', 'operator', 'checked', 'mended']);
  t.same(starting('unawaited'), ['operator', 'checked', 'mended']);
});

void t.test('the ticket of a dead daemon expires, and an unusable directory delays nobody', async (t) => {
  const directory = (process.env['FALCON_TURNS'] = temporaryDirectory(t));
  const warnings: string[] = [];
  const board = (cluster: string, node: string): TurnFiles =>
    new TurnFiles({ cluster, node, warn: (text) => warnings.push(text) });
  const [own, other] = [board('a', 'h1'), board('b', 'h1')];
  const ticket: Ticket = { kind: 'send', backups: 1, running: true, since: 0.5 };
  writeFileSync(`${directory}/foreign`, '');
  own.post({ ...ticket, running: false }, 1);
  own.post(ticket, 2);
  t.strictSame(other.others(3), [ticket]);
  t.same(board('a', 'h2').others(3), [], 'replicas of one VM do not wait for each other');
  t.same(other.others(2 + bounds.ticketLifeMs), []);
  t.same([readdirSync(directory), warnings], [['foreign'], []]);

  process.env['FALCON_TURNS'] = `${directory}/foreign`;
  other.post(ticket, 4);
  t.same([other.others(4), warnings.length], [[], 1]);
});

void t.test('a VM that loses its last backup during a back-off waits for no protected one', async (t) => {
  const turn = new HostTurn();
  const other: Ticket = { kind: 'send', backups: 1, running: true, since: 0 };
  turn.step(0, { kind: 'send', backups: 1, running: true }, []);
  turn.step(1, { kind: 'send', backups: 1, running: false }, [other]);
  t.has(turn, { granted: false, ticket: null });
  turn.step(2, { kind: 'send', backups: 0, running: false }, [other]);
  t.has(turn, { granted: true, ticket: { backups: 0 } });
});
