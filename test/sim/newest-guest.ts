/**
 * Watches the guest that served clients last, also while it is paused or has no daemon. An engine may end it only for
 * a reason that can be seen from outside, and must journal the end of any guest.
 */
import { assert } from '../../src/lib/assert.js';
import { bootOpOf, guestRuns } from './engine.js';
import type { OutputRule } from './output-rule.js';
import type { SimNode, World } from './world.js';

interface Newest {
  readonly node: SimNode;
  readonly ramPath: string;
  readonly bootOp: number;
  /** In which it began to serve. */
  readonly view: number;
}

export class NewestGuest {
  private readonly world: World;
  private readonly log: OutputRule | null;
  private newest: Newest | null = null;
  /** The memories that an operator has ordered to end, or whose disks were changed from outside. */
  private readonly released = new Set<string>();
  /** The memories whose end has been journaled. */
  private readonly journaled = new Set<string>();
  /** The newest boot whose end an operator has ordered. */
  private orderedBootOp = 0;

  constructor(world: World, log: OutputRule | null) {
    this.world = world;
    this.log = log;
    world.onOrder = (node) => (node === null ? this.releaseBoot() : this.release(node));
    world.onGuestEnds = (node, hasStopped) => this.ends(node, hasStopped);
    world.onDisruption = (node, { act, allowed }) => {
      if (act === 'end-guest' && allowed) this.journaled.add(memoryOf(node));
    };
  }

  check(): void {
    const node = this.world.nodes.find((one) => one.seen.gateOpen && takesInput(one));
    if (node === undefined || this.newest?.ramPath === node.guest?.ramPath) return;
    this.newest = { node, ramPath: memoryOf(node), bootOp: node.bootOp, view: node.engine!.core.status.view };
  }

  release(node: SimNode): void {
    this.released.add(memoryOf(node));
  }

  private releaseBoot(): void {
    this.orderedBootOp = Math.max(...this.world.nodes.map(bootOpOf));
  }

  private ends(node: SimNode, hasStopped: boolean): void {
    const { newest } = this;
    if (newest?.ramPath !== memoryOf(node)) return;
    this.newest = null;
    assert(
      this.journaled.has(newest.ramPath),
      `harm needs proof: ${node.id} ends its guest, and journals no reason`,
    );
    if (hasStopped || this.released.has(newest.ramPath) || newest.bootOp <= this.orderedBootOp) return;
    this.log?.read();
    const continues = (other: SimNode): boolean =>
      other !== node &&
      (guestRuns(other) || isAdoptedAfter(other, newest.view)) &&
      bootOpOf(other) === newest.bootOp &&
      (this.log?.isIn(other) ?? true);
    assert(
      this.world.nodes.some(
        (other) => continues(other) || Math.max(bootOpOf(other), other.lastBootOp) > newest.bootOp,
      ),
      `harm needs proof: ${node.id} ends the newest guest, and no other continues the VM`,
    );
  }
}

/** Its guest took over in a later view, lost its daemon before it had served, and is still paused. */
function isAdoptedAfter({ engine }: SimNode, view: number): boolean {
  return engine?.vm.guest.state.phase === 'adopted' && (engine.vm.guest.mark?.view ?? 0) > view;
}

function takesInput({ engine }: SimNode): boolean {
  return (engine?.vm.guest.summary.admittedBootOp ?? 0) !== 0;
}

function memoryOf({ guest, orphan }: SimNode): string {
  return (guest ?? orphan)?.ramPath ?? '';
}
