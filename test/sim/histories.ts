/**
 * Judges which frames the guests have taken. The service counts them and hashes them in order, and each answer tells both.
 *
 * Guests of one boot that have taken n committed frames have taken the same n. Where output waits for backups, a guest gets
 * frames before their commit. Once such frames were cut from a log, that boot's guests may differ, and only what clients
 * have seen binds: the answers, and the guest that serves. The same holds for a boot whose input has bypassed the log.
 */
import { assert } from '../../src/lib/assert.js';
import type { SimNode, World } from './world.js';

interface Sample {
  readonly bootOp: number;
  readonly frames: number;
  readonly digest: number;
}

export class Histories {
  private readonly world: World;
  /** By boot and number of frames. */
  private readonly committed = new Map<string, number>();
  private readonly answered = new Map<string, number>();
  private readonly last = new Map<SimNode, Sample>();
  /** Each waits for the commit of the log that its member had then. */
  private readonly ahead = new Map<SimNode, (Sample & { readonly op: number })[]>();
  private readonly bypassedBoots = new Set<number>();

  constructor(world: World) {
    this.world = world;
  }

  /** Its guest is gone, or may have gone back. */
  forget(node: SimNode): void {
    this.last.delete(node);
    this.ahead.delete(node);
  }

  /** An operator has chosen a guest that may lack what was answered before its commit. */
  givenUp(): void {
    if (this.world.options.release !== 'immediate') this.answered.clear();
  }

  look(node: SimNode): void {
    const { bootOp, seen } = node;
    const { vm } = this.world.config;
    if (vm.kind === 'qemu' && vm.backups === 'passive') this.bypassedBoots.add(bootOp);
    // What a guest took before its end may be cut later, and its successor then lacks that.
    if (bootOp === 0 && this.ahead.get(node)?.length) this.forget(node);
    const before = this.last.get(node);
    const waiting = this.ahead.get(node) ?? [];
    const moved = bootOp !== 0 && (before?.bootOp !== bootOp || before.frames !== seen.frames);
    if (!moved && waiting.length === 0) return;
    const { lastOp, commitOp } = this.world.progress(node);
    if (moved) {
      const sample = { bootOp, frames: seen.frames, digest: seen.digest };
      assert(
        before?.bootOp !== bootOp || seen.frames > before.frames,
        `the guest of ${node.id} went back in time`,
      );
      this.last.set(node, sample);
      if (seen.gateOpen) agree([this.answered], sample, `the guest of ${node.id}`);
      waiting.push({ ...sample, op: this.world.options.release === 'immediate' ? 0 : lastOp });
    }
    while (waiting[0] !== undefined && waiting[0].op <= commitOp) {
      const sample = waiting.shift()!;
      if (!this.followsLog(sample.bootOp)) continue;
      agree([this.committed], sample, `the guest of ${node.id}`);
      if (!this.isUncommittedElsewhere(node, sample))
        agree([this.answered], sample, `the guest of ${node.id}`);
      this.committed.set(keyOf(sample), sample.digest);
    }
    this.ahead.set(node, waiting);
  }

  answer({ id, bootOp }: SimNode, frames: number, digest: number): void {
    const sample = { bootOp, frames, digest };
    const known = this.followsLog(bootOp) ? [this.answered, this.committed] : [this.answered];
    agree(known, sample, `an answer of ${id}`);
    this.answered.set(keyOf(sample), digest);
  }

  followsLog(bootOp: number): boolean {
    return !this.world.forkedBoots.has(bootOp) && !this.bypassedBoots.has(bootOp);
  }

  /** A primary without backups answers before the commit. If it is partitioned then, its log is cut only when it follows again. */
  private isUncommittedElsewhere(node: SimNode, sample: Sample): boolean {
    return [...this.ahead].some(
      ([other, [first]]) =>
        other !== node &&
        first?.bootOp === sample.bootOp &&
        first.frames <= sample.frames &&
        (this.world.progress(other).role === 'idle' ||
          this.world.progress(other).promisedView < this.world.progress(node).promisedView),
    );
  }
}

function keyOf({ bootOp, frames }: Sample): string {
  return `${bootOp}:${frames}`;
}

function agree(known: readonly ReadonlyMap<string, number>[], sample: Sample, who: string): void {
  const { frames, digest } = sample;
  assert(
    frames === 0 || known.every((digests) => (digests.get(keyOf(sample)) ?? digest) === digest),
    `${who} has taken other frames, or in another order, up to frame ${frames}`,
  );
}
