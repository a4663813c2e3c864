/**
 * Member 0 as a primary, as far as the backups' core knows it. A command changes the facts, or is an event. A line may have several,
 * separated by semicolons, and is followed by a tick.
 *
 *   members N                      whenUnprotected serve|hold    fed|continued|late|current MEMBER...
 *   inherits MEMBER...             guests MEMBER=OP...           away|seen|failing|differ|lacks|overdue MEMBER...
 *   capture MEMBER OP [passive] [turn]     load MEMBER COVERED   compare|abort|relieve MEMBER
 *   output waits|leaves            commit                        pass MS        unlogged
 *   settled [passive]              all backups are in sync, member m since op 10m with output m covered
 */
import { BackupsCore } from '../../src/backups/core.js';
import { planBackups } from '../../src/backups/plan.js';
import type { BackupsEffect, BackupsEvent, CommittedSet, PeerFacts } from '../../src/backups/types.js';
import { maskOf } from '../../src/guest/in-sync.js';
import { noStream, plainPeer } from '../support/peer-facts.js';

const view = 3;
const viewStartOp = 100;
const slowMs = 21;
const lists = [
  'away',
  'seen',
  'failing',
  'differ',
  'lacks',
  'overdue',
  'fed',
  'continued',
  'late',
  'current',
] as const;

function format(effect: BackupsEffect): string {
  switch (effect.type) {
    case 'propose':
      return `propose ${effect.entry.members.join(' ')}`;
    case 'resync':
      return `resync ${effect.candidates.join(' or ')} for ${effect.cause}`;
    case 'lagging':
      return `  ${effect.why}`;
    case 'rule': {
      const relied = effect.relied.map(
        ({ peer, since, covered }) => `${peer} (since ${since}, after ${covered ?? 'its capture'})`,
      );
      if (effect.alone) return 'output leaves at once';
      return relied.length === 0 ? 'no output leaves' : `output waits for ${relied.join(', ')}`;
    }
  }
}

export class Primary {
  private readonly core = new BackupsCore(0);
  private readonly facts = Object.fromEntries(lists.map((name) => [name, [] as number[]])) as Record<
    (typeof lists)[number],
    number[]
  >;
  private backups = [1, 2];
  private readonly guests = new Map<number, { op: number; passive: boolean }>();
  private readonly sessions = new Map<
    number,
    { op: number; passive: boolean; turn: boolean; startedAt: number }
  >();
  private committed: CommittedSet | null = null;
  private proposed: CommittedSet | null = null;
  private whenUnprotected: 'serve' | 'hold' = 'serve';
  private heldSince: number | null = null;
  private unlogged = false;
  private rule = 0;
  private now = 1000;
  /** The core repeats this request at every tick. */
  private lastResync = '';
  private lines: string[] = [];

  block(commands: readonly string[]): string[] {
    for (const command of commands.filter((line) => !line.startsWith('#'))) {
      for (const part of command.split('; ')) this.run(part.split(' '));
      this.tick();
    }
    return this.lines.length === 0 ? ['ok'] : this.lines.splice(0);
  }

  private run([verb, ...words]: string[]): void {
    const numbers = words.map(Number);
    const [peer = 0, value = 0] = numbers;
    const list = lists.find((name) => name === verb);
    if (list !== undefined) this.facts[list] = numbers;
    else if (verb === 'members') this.backups = Array.from({ length: peer - 1 }, (_, i) => i + 1);
    else if (verb === 'whenUnprotected') this.whenUnprotected = words[0] === 'hold' ? 'hold' : 'serve';
    else if (verb === 'inherits') this.committed = { members: numbers, count: 5, view: view - 1 };
    else if (verb === 'guests') this.setGuests(words);
    else if (verb === 'capture') this.capture(peer, value, words);
    else if (verb === 'compare')
      this.sessions.set(peer, { op: 0, passive: false, turn: false, startedAt: this.now });
    else if (verb === 'load') this.load(peer, value);
    else if (verb === 'abort') this.sessions.delete(peer);
    else if (verb === 'relieve') this.sessions.get(peer)!.turn = true;
    else if (verb === 'output') this.heldSince = words[0] === 'waits' ? this.now : null;
    else if (verb === 'commit') this.committed = this.proposed;
    else if (verb === 'unlogged') this.unlogged = true;
    else if (verb === 'pass') this.now += peer;
    else if (verb === 'settled') this.settle(words);
    else throw new Error(`unknown verb ${verb}`);
  }

  private setGuests(words: readonly string[]): void {
    this.guests.clear();
    for (const [peer, op] of words.map((word) => word.split('=').map(Number)))
      this.guests.set(peer!, { op: op!, passive: false });
  }

  private capture(peer: number, op: number, words: readonly string[]): void {
    const passive = words.includes('passive');
    this.sessions.set(peer, { op, passive, turn: words.includes('turn'), startedAt: this.now });
    this.step({ type: 'captured', session: op, peer, op, passive });
  }

  private load(peer: number, covered: number): void {
    const session = this.sessions.get(peer)!;
    this.sessions.delete(peer);
    this.guests.set(peer, session);
    this.step({ type: 'loaded', session: session.op, peer, covered });
  }

  private settle(words: readonly string[]): void {
    if (words.includes('passive')) this.facts.fed = this.backups;
    this.tick();
    for (const peer of this.backups) {
      this.capture(peer, 10 * peer, words);
      this.load(peer, peer);
    }
    this.tick();
    this.committed = this.proposed;
    this.lines = [];
  }

  private tick(): void {
    const { away, failing, seen, differ, fed, continued, late, current } = this.facts;
    const { committed, unlogged, whenUnprotected, heldSince } = this;
    const peers = this.backups.map((node): PeerFacts => {
      const { op = 0, passive = false } = this.guests.get(node) ?? {};
      return {
        ...plainPeer,
        node,
        reachable: !away.includes(node),
        running: op > 0,
        upToDate: op > 0,
        syncOp: op,
        passive,
      };
    });
    const backups = peers.map(({ node, reachable, running: ready }) => {
      const available = reachable && (ready || this.sessions.has(node)) && !failing.includes(node);
      return { node, availability: available ? 'available' : 'failed' } as const;
    });
    const wanted = peers.length / 2;
    const plan = planBackups({ wanted, whenUnprotected, inSync: committed?.members ?? [], backups });
    const masks = {
      fed: maskOf(fed),
      continued: maskOf(continued),
      current: maskOf(current),
    };
    const stream = { ...noStream, ...masks, viewStartOp };
    const held = {
      heldSince,
      heldRule: this.rule,
      heldDiffering: maskOf(differ),
      lagMs: [0, ...this.backups].map((node) => (late.includes(node) ? slowMs : 0)),
    };
    const sessions = [...this.sessions].map(([peer, { op, turn, startedAt }]) => {
      const lagMs = this.facts.overdue.includes(peer) ? slowMs : 0;
      return {
        session: op,
        peer,
        reason: turn ? 'turn' : 'asked',
        startedAt,
        lagMs,
        comparesAll: op === 0,
      } as const;
    });
    const facts = {
      view,
      leads: true,
      wanted,
      committed,
      unlogged,
      durable: [],
      lackInput: this.facts.lacks,
      peers,
      recentlySeen: seen,
      plan,
      sessions,
    };
    const progress = { gate: 'open', ...held, stream, backlog: masks } as const;
    this.step({ type: 'tick', now: ++this.now, ...facts, progress });
  }

  private step(event: BackupsEvent): void {
    const effects: BackupsEffect[] = [];
    let resync = '';
    const flush = (): void => {
      for (const effect of effects.splice(0)) {
        if (effect.type === 'rule') this.rule = effect.number;
        if (effect.type === 'propose') this.proposed = { ...effect.entry, view };
        if (effect.type === 'resync') resync = format(effect);
        if (format(effect) !== this.lastResync) this.lines.push(format(effect));
      }
    };
    this.core.trace = (transition, peer, { state }) => {
      flush();
      this.lines.push(`${transition} ${peer}: ${state}`);
    };
    this.core.step(event, effects);
    flush();
    if (event.type === 'tick') this.lastResync = resync;
  }
}
