/**
 * Checkers: they look at a simulated world from outside and know nothing of how replicas decide. Each throws
 * with a sentence that says what a user would have lost.
 */
import { assert } from '../../src/lib/assert.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import type { VerifyRecord } from '../../src/transfer/types.js';
import type { LogBase } from '../../src/wire/view-table.js';
import { bootOpOf, guestWasEnded, isPassive, isRepaired, syncOpOf } from './engine.js';
import { checkParts } from './engine-invariants.js';
import { Histories } from './histories.js';
import { NewestGuest } from './newest-guest.js';
import { OutputRule } from './output-rule.js';
import { PassiveChecker } from './passive-checker.js';
import type { SimNode, World } from './world.js';

const ethernetBytes = 14;
const pageBytes = 4096;

interface Answer {
  readonly frames: number;
  readonly digest: number;
  readonly request: number;
}

function parseAnswer(frame: Uint8Array): Answer | null {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  if (frame.length < ethernetBytes + 48 || view.getUint16(12) !== 0x88b5) return null;
  return {
    frames: Number(view.getBigUint64(ethernetBytes, true)),
    digest: view.getUint32(ethernetBytes + 8, true),
    request: view.getUint32(ethernetBytes + 16, true),
  };
}

function differingPages(a: Uint8Array, b: Uint8Array): number[] {
  const pages = [];
  for (let at = 0; at < Math.max(a.length, b.length); at += pageBytes) {
    if (Buffer.compare(a.subarray(at, at + pageBytes), b.subarray(at, at + pageBytes)) !== 0)
      pages.push(at / pageBytes);
  }
  return pages;
}

export class Checkers {
  private readonly world: World;
  /** null: output does not wait for copies. */
  readonly outputRule: OutputRule | null;
  readonly passive: PassiveChecker;
  private readonly committed = new Map<number, { view: number; checksum: number }>();
  private readonly checkedOp: number[];
  private readonly viewOf: number[];
  private readonly histories: Histories;
  private readonly newest: NewestGuest;
  private readonly syncOf: number[];
  private lastAnswer = new Map<number, number>();
  /** The newest vm-boot that a guest was started by, and the one that each member's whole guest is of; 0: it has none. */
  private newestBoot = 0;
  private readonly wholeOf: number[];
  /** Copies that an operator has given up: the member, and the boot they are of. */
  private readonly givenUp = new Map<number, number>();
  /** Names of the members whose removal an operator was told of. */
  private readonly former = new Set<string>();
  answered = new Set<number>();
  commits = 0;
  outputs = 0;
  /** State transfers whose copy was compared with its source. */
  copies = 0;
  /** Guests that have outlived their daemons, and continued. */
  adoptions = 0;

  /** Comparisons of two guests that said what there was to find, and those that found nothing. */
  compared = 0;
  foundEqual = 0;

  constructor(world: World) {
    this.world = world;
    this.outputRule = world.options.release === 'immediate' ? null : new OutputRule(world);
    this.newest = new NewestGuest(world, this.outputRule);
    this.passive = new PassiveChecker(world);
    this.checkedOp = world.nodes.map(() => 0);
    this.viewOf = world.nodes.map(() => 0);
    this.syncOf = world.nodes.map(() => 0);
    this.histories = new Histories(world);
    this.wholeOf = world.nodes.map(() => 0);
  }

  restarted(node: SimNode): void {
    this.checkedOp[node.id] = 0;
    // A view that was promised and not yet forced to disk bound nobody: no vote had left.
    this.viewOf[node.id] = node.hard.view;
    this.syncOf[node.id] = 0;
    this.wholeOf[node.id] = 0;
    this.passive.forget(node);
    this.histories.forget(node);
  }

  check(): void {
    this.oneOpenGate();
    this.newest.check();
    this.noGuestGivenUp();
    for (const node of this.world.nodes) {
      if (!node.alive) continue;
      this.passive.look(node);
      this.wholeCopies(node);
      this.histories.look(node);
      if (node.seen.outputs > 0) this.collect(node);
      if (node.engine) checkParts(node.engine, node.id, node.seen.gateOpen);
    }
    this.outputRule?.check();
  }

  /** At most one replica may let output out at any instant, paused ones not excepted: they may go on at once. */
  private oneOpenGate(): void {
    const open = this.world.nodes.filter((node) => node.seen.gateOpen);
    for (const { seat } of open) assert(!this.former.has(seat.name), `${seat.name} was removed, and serves`);
    if (open.length > 1)
      assert(false, `gates of ${open.map((node) => node.id).join(' and ')} are open at once`);
  }

  /** An operator's word. */
  giveUp(member: number): void {
    this.mayEnd(member);
    this.outputRule?.givenUp();
    this.histories.givenUp();
    // The guest that is left may lack what was answered before its commit.
    if (this.world.options.release !== 'immediate')
      for (const bootOp of this.lastAnswer.keys()) this.lastAnswer.set(bootOp, 0);
  }

  /** Its guest is given up with it. */
  removed(node: SimNode): void {
    this.former.add(node.seat.name);
    this.mayEnd(node.id);
  }

  /** A recovery from this member gives up the entries that its log lacks, and what clients were told of them. */
  forgetAfter(survivor: SimNode): void {
    const { lastOp } = this.world.progress(survivor);
    for (const op of this.committed.keys()) if (op > lastOp) this.committed.delete(op);
    this.outputRule?.rewind(lastOp);
    this.histories.givenUp();
  }

  /** All guests may end for a new boot. That excuses no guest that serves an older state. */
  expectBoot(): void {
    for (const { id } of this.world.nodes) this.mayEnd(id);
  }

  private mayEnd(member: number): void {
    this.newest.release(this.world.nodes[member]!);
    // It may have been given up before, and not know of that yet.
    const whole = this.wholeOf[member]!;
    if (whole !== 0) this.givenUp.set(member, whole);
  }

  /** Nobody boots an empty guest while one lives that clients know, wherever it is and whoever can reach it. */
  private noGuestGivenUp(): void {
    for (const node of this.world.nodes) {
      const bootOp = bootOpOf(node);
      if (bootOp <= this.newestBoot) continue;
      this.newestBoot = bootOp;
      for (const other of this.world.nodes) {
        const whole = other.alive ? this.wholeOf[other.id]! : 0;
        assert(
          whole === 0 || !this.lastAnswer.has(whole),
          `an empty guest boots on ${node.id}, and ${other.id} has a whole one that has answered clients`,
        );
      }
    }
    for (const node of this.world.nodes) {
      this.endedForNothing(node);
      this.wholeOf[node.id] = node.bootOp === this.givenUp.get(node.id) ? 0 : node.bootOp;
    }
  }

  /** A replica ends its whole guest only if somebody else has one, of that boot or a later one. */
  private endedForNothing(node: SimNode): void {
    const before = this.wholeOf[node.id]!;
    if (before === 0 || !guestWasEnded(node) || !this.lastAnswer.has(before)) return;
    assert(
      this.world.nodes.some((other) => bootOpOf(other) >= before),
      `${node.id} ends its guest, and nobody else has one that clients know`,
    );
  }

  /** A guest that becomes a copy as of a vm-sync is what the source's was behind that entry, to the last byte. */
  private wholeCopies(node: SimNode): void {
    const op = syncOpOf(node);
    if (op === 0) this.passive.forget(node);
    this.followRepair(node);
    if (
      this.passive.has(node) &&
      !isPassive(node) &&
      (op === this.syncOf[node.id] || !this.passive.isRepaired(node))
    ) {
      this.passive.activated(node);
      this.syncOf[node.id] = op;
    }
    if (op === this.syncOf[node.id]) return;
    this.syncOf[node.id] = op;
    if (op !== 0 && this.world.sim.entries(node.id, op, op + 1)[0]?.kind === entryKinds.inSync)
      return this.adopted(node);
    const stamp = this.world.sim.sessionStamp(op);
    if (op !== 0 && stamp === null && this.passive.has(node)) return this.passive.continued(node, op);
    this.outputRule?.copied(node, stamp === null ? null : this.world.sim.checkpointState(stamp)!.frames);
    if (op === 0) return;
    assert(stamp !== null, `the guest of ${node.id} is a copy as of op ${op}, of which none was made`);
    this.copies++;
    // The primary's guest may be behind its backups. The frames that it lacks come with its state.
    this.histories.forget(node);
    if (isPassive(node)) this.passive.joined(node, stamp);
    else this.passive.loaded(node, stamp);
  }

  /** A repair may take a guest back, but never behind what clients know. */
  private followRepair(node: SimNode): void {
    if (!isRepaired(node)) return;
    if (!this.passive.has(node)) this.passive.repairBegins(node);
    this.histories.forget(node);
    this.outputRule?.repaired(node);
  }

  /** It is no copy, and skips the frames that the log got without it. It must have all that clients know. */
  private adopted(node: SimNode): void {
    this.adoptions++;
    this.world.forkedBoots.add(bootOpOf(node));
    this.outputRule?.copied(node, this.world.sim.service(node.id).frames);
  }

  /** What comparing two guests has told is what a look at both, byte by byte, would have. */
  comparison(source: SimNode, { peer, op, findings }: VerifyRecord): void {
    if (findings === null) return;
    const [ours, theirs] = [source.id, peer].map((id) => this.world.stood.get(op)?.get(id));
    assert(
      ours !== undefined && theirs !== undefined,
      `guests of ${source.id} and ${peer} were compared behind op ${op}, and did not stand there`,
    );
    const pages = differingPages(ours.image.bytes, theirs.image.bytes);
    const told = [findings.differing, ...findings.firstPages].join(' ');
    const wanted = [pages.length, ...pages.slice(0, findings.firstPages.length)].join(' ');
    assert(told === wanted, `of the guests of ${source.id} and ${peer} differ ${wanted}, not ${told}`);
    assert(findings.firstPages.length === Math.min(pages.length, 16), 'the first pages are told');
    const service = ours.frames === theirs.frames && ours.digest === theirs.digest ? 'equal' : 'different';
    assert(findings.service === service, `the services are ${service}, not ${findings.service}`);
    this.compared++;
    if (pages.length === 0) this.foundEqual++;
  }

  private collect(node: SimNode): void {
    for (const { frame } of this.world.sim.outputs(node.id)) {
      const answer = parseAnswer(frame);
      if (answer === null) continue;
      this.outputs++;
      this.outputRule?.left(node, answer.frames);
      this.histories.answer(node, answer.frames, answer.digest);
      // What a client has been answered stays taken: a later primary's guest is never older.
      const last = this.lastAnswer.get(node.bootOp) ?? 0;
      this.lastAnswer.set(node.bootOp, Math.max(last, answer.frames));
      this.answered.add(answer.request);
    }
  }

  /** The committed prefix is the same everywhere and never changes; viewstamps grow. */
  checkLogs(): void {
    for (const node of this.world.nodes) {
      if (!node.alive) continue;
      const { promisedView, commitOp, base } = this.world.progress(node);
      assert(promisedView >= this.viewOf[node.id]!, `the view of ${node.id} went back`);
      this.viewOf[node.id] = promisedView;
      if (base.op > this.checkedOp[node.id]!) this.standsBehind(node, base);
      let from = Math.max(this.checkedOp[node.id]!, base.op) + 1;
      while (from <= commitOp) {
        const entries = this.world.sim.entries(node.id, from, Math.min(commitOp + 1, from + 256));
        assert(entries.length > 0, `node ${node.id} cannot read its committed op ${from}`);
        for (const entry of entries) this.sameEntry(node, entry.op, entry.view, entry.checksum);
        assert(
          this.world.options.backups !== 'passive' || entries.every(({ kind }) => kind !== entryKinds.frame),
          `the backups are passive, and the log of ${node.id} has a client's frame`,
        );
        from += entries.length;
      }
      this.checkedOp[node.id] = Math.max(this.checkedOp[node.id]!, commitOp);
    }
  }

  /** A log that begins behind an entry begins behind one that was committed. */
  private standsBehind(node: SimNode, { op, view, checksum }: LogBase): void {
    const known = this.committed.get(op);
    if (known === undefined) return this.sameEntry(node, op, view, checksum);
    assert(
      known.view === view && known.checksum === checksum,
      `the log of ${node.id} begins behind op ${op} of view ${view}, committed was one of view ${known.view}`,
    );
  }

  private sameEntry(node: SimNode, op: number, view: number, checksum: number): void {
    const known = this.committed.get(op);
    if (known === undefined) {
      const before = this.committed.get(op - 1);
      assert(before === undefined || before.view <= view, `viewstamps go back at op ${op}`);
      this.committed.set(op, { view, checksum });
      this.commits++;
    } else {
      assert(
        known.checksum === checksum,
        `op ${op} of ${node.id} (view ${view}) is not what was committed (view ${known.view})`,
      );
    }
  }

  /** No answer that a client saw is forgotten by the guest that serves now. */
  nothingForgotten(primary: SimNode): void {
    const seen = this.lastAnswer.get(primary.bootOp) ?? 0;
    const { frames } = this.world.sim.service(primary.id);
    assert(
      frames >= seen,
      `the guest of ${primary.id} has taken ${frames} frames; clients have seen answers to ${seen}`,
    );
  }
}
