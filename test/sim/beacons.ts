/** Each host's beacon (src/daemon/beacon): it shows the guest for as long as that exists, with or without a daemon. */
import type { NodeId } from '../../src/consensus/types.js';
import type { ShownGuest } from '../../src/ports/guest.js';
import type { SimNode, World } from './world.js';

/** As the daemon's is to its `rebootWaitMs`. */
const intervalNs = 60e6;

interface Instruction {
  readonly shown: ShownGuest;
  /** Identifies the guest's process. */
  readonly ramPath: string;
}

export class Beacons {
  private readonly world: World;
  private readonly instructions = new Map<NodeId, Instruction>();
  private dueNs = 0;

  constructor(world: World) {
    this.world = world;
  }

  /** The daemon reports its guest. */
  instruct({ id, engine, guest }: SimNode): void {
    if (engine === null || guest?.survival.orphan?.mark === 'unknown') return;
    const [{ shown }, ramPath] = [engine.vm.guest, guest?.ramPath ?? null];
    if (shown === null || ramPath === null) this.instructions.delete(id);
    else this.instructions.set(id, { shown, ramPath });
  }

  step(): void {
    const { nodes, nowNs } = this.world;
    if (nowNs < this.dueNs) return;
    this.dueNs = nowNs + intervalNs;
    for (const node of nodes) {
      if (responds(node)) this.instruct(node);
      const shown = this.shownBy(node);
      if (shown === null) continue;
      for (const peer of nodes)
        if (this.reaches(node, peer)) peer.engine!.vm.roster.onGuestShown(node.id, shown);
    }
  }

  private shownBy({ id, alive, guest, orphan }: SimNode): ShownGuest | null {
    const instruction = this.instructions.get(id);
    if (instruction === undefined || instruction.ramPath !== (guest ?? orphan)?.ramPath) return null;
    return alive || instruction.shown.mark !== null ? instruction.shown : null;
  }

  private reaches(node: SimNode, peer: SimNode): boolean {
    const { world } = this;
    if (peer === node || !responds(peer) || world.isCut(node.id, peer.id) || world.isCut(peer.id, node.id))
      return false;
    const isMember = peer.seat.membership.members.some(({ id }) => id === node.id);
    return isMember && !(responds(node) && node.engine!.vm.roster.isReachable(peer.id));
  }
}

function responds({ engine, paused, faults }: SimNode): boolean {
  return engine !== null && !paused && !faults.eventLoopHangs;
}
