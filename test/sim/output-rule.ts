/**
 * The output rule of `output.release: synchronised` and `compared`, judged from outside: by what the log holds, by what was on the
 * wire, and by what guests held when they were copied, or with `compared` have taken since. Whoever may take over has the state that
 * clients have been told of.
 */
import { hasStream } from '../../src/api/config/backups.js';
import { assert } from '../../src/lib/assert.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { guestRuns } from './engine.js';
import type { SimNode, World } from './world.js';

const entriesARead = 256;
/** The log is also read whenever output leaves or a gate opens. */
const checksARead = 16;

export class OutputRule {
  private readonly world: World;
  private readOp = 0;
  private checks = 0;
  /** Committed in-sync sets of a single member. */
  timesAlone = 0;
  /** As bits: what the newest entry says that the log has committed since the VM's boot; null: there is none. */
  private inSync: number | null = null;
  private readonly serving = new Set<number>();
  /** How many frames each member's guest had taken when it became a copy, or told clients something last; null: it is no copy. */
  private readonly copiedAt: (number | null)[];
  /** By boot: of how many frames clients know that the guest has taken them. */
  private readonly known = new Map<number, number>();

  constructor(world: World) {
    this.world = world;
    this.copiedAt = world.nodes.map(() => null);
  }

  /** The member's guest is a copy of one that had taken so many frames; null: it is none. */
  copied(node: SimNode, frames: number | null): void {
    this.copiedAt[node.id] = frames;
  }

  /** The member's guest has only what its memory shows now. */
  repaired({ id, seen }: SimNode): void {
    if (this.copiedAt[id] !== null) this.copiedAt[id] = seen.frames;
  }

  /** An operator's word: what nobody who is left knows is lost. */
  givenUp(): void {
    this.known.clear();
  }

  /** The log continues behind `op` with other entries. */
  rewind(op: number): void {
    this.readOp = Math.min(this.readOp, op);
    this.givenUp();
  }

  /** An answer is on the wire that tells of so many frames. */
  left(node: SimNode, frames: number): void {
    this.read();
    assert(
      this.inSync !== null && this.isIn(node),
      `output released before its entry: ${node.id} tells clients of frame ${frames}, and the log does not have it in the in-sync set`,
    );
    this.copiedAt[node.id] = Math.max(frames, this.copiedAt[node.id] ?? 0);
    // Its last words, in the moment in which it gives up for another.
    if (node.bootOp === 0) return;
    this.known.set(node.bootOp, Math.max(frames, this.known.get(node.bootOp) ?? 0));
  }

  check(): void {
    if (++this.checks % checksARead === 0) this.read();
    for (const node of this.world.nodes) {
      const serves = node.seen.gateOpen;
      if (serves && !this.serving.has(node.id)) this.mayServe(node);
      if (serves) this.serving.add(node.id);
      else this.serving.delete(node.id);
      this.follows(node);
      if (!guestRuns(node)) this.copiedAt[node.id] = null;
      else if (this.isIn(node) && !serves) this.coversWhatIsKnown(node);
    }
  }

  /** A copy goes on by itself, and what it says counts. That it has taken the same frames is checked elsewhere. */
  private follows({ id, alive, seen }: SimNode): void {
    if (!hasStream(this.world.config) || !alive) return;
    const copied = this.copiedAt[id] ?? null;
    if (copied !== null) this.copiedAt[id] = Math.max(copied, seen.frames);
  }

  /** Its gate has opened. */
  private mayServe(node: SimNode): void {
    this.read();
    assert(
      this.inSync === null || this.knows(node),
      `no rollback: a member out of the in-sync set serves: ${node.id} has frame ${this.copiedAt[node.id]}, clients know of ${this.known.get(node.bootOp)}`,
    );
  }

  /** One that was booted since, and is no copy, says so itself. */
  private coversWhatIsKnown(node: SimNode): void {
    const copied = this.copiedAt[node.id] ?? null;
    if (copied === null || this.knows(node)) return;
    this.read();
    assert(
      !this.isIn(node),
      `a copy counted before it was one: ${node.id} is in the in-sync set as of frame ${copied}, clients know of ${this.known.get(node.bootOp)}`,
    );
  }

  private knows({ id, bootOp }: SimNode): boolean {
    return (this.copiedAt[id] ?? 0) >= (this.known.get(bootOp) ?? 0);
  }

  isIn({ id }: SimNode): boolean {
    return (((this.inSync ?? 0) >>> id) & 1) === 1;
  }

  read(): void {
    // The longest log first, so that only what no member keeps is skipped.
    const logs = this.world.nodes
      .filter(({ alive }) => alive)
      .map((node) => ({ node, progress: this.world.progress(node) }))
      .sort((a, b) => a.progress.base.op - b.progress.base.op);
    for (const { node, progress } of logs) {
      const { commitOp, base } = progress;
      this.readOp = Math.max(this.readOp, Math.min(base.op, commitOp));
      while (this.readOp < commitOp) {
        const until = Math.min(commitOp + 1, this.readOp + 1 + entriesARead);
        const entries = this.world.sim.entries(node.id, this.readOp + 1, until);
        if (entries.length === 0) break;
        for (const { op, kind, payload } of entries) {
          this.readOp = op;
          if (kind === entryKinds.vmBoot) this.inSync = null;
          if (kind !== entryKinds.inSync) continue;
          this.inSync = new DataView(payload.buffer, payload.byteOffset).getUint32(0, true);
          if ((this.inSync & (this.inSync - 1)) === 0) this.timesAlone++;
        }
      }
    }
  }
}
