/** Restarts each daemon that has decided to, for another shape of the VM. It leaves its guest to the next run. */
import { bounds } from '../../src/lib/bounds.js';
import type { ReplicaEngine } from '../../src/engine/replica.js';
import type { Drill } from './drill.js';
import { leave } from './engine.js';
import type { SimNode } from './world.js';

interface Restart {
  readonly engine: ReplicaEngine;
  phase: 'leaving' | 'left' | 'sealing' | 'sealed';
  dueAtMs: number;
  seal: () => Promise<void>;
}

export class Restarts {
  private readonly drill: Drill;
  private readonly underWay = new Map<SimNode, Restart>();

  constructor(drill: Drill) {
    this.drill = drill;
  }

  /** The host's power is cut, so it does not restart. */
  cancel(node: SimNode): void {
    this.underWay.delete(node);
  }

  step(): void {
    for (const node of this.drill.world.nodes) {
      const restart = this.underWay.get(node);
      if (restart !== undefined) this.advance(node, restart);
      else if (node.machine.restarts && node.engine !== null) this.begin(node, node.engine);
    }
  }

  private begin(node: SimNode, engine: ReplicaEngine): void {
    const restart: Restart = { engine, phase: 'leaving', dueAtMs: Infinity, seal: () => Promise.resolve() };
    this.underWay.set(node, restart);
    this.drill.world.log(`${node.id} restarts with ${node.machine.configured}`);
    engine.stop();
    void leave(node, true).then((seal) =>
      Object.assign(restart, { phase: 'left', seal, dueAtMs: this.drill.nowMs + bounds.farewellMs }),
    );
  }

  private advance(node: SimNode, restart: Restart): void {
    const { drill } = this;
    const hasEnded = restart.phase === 'sealing' || restart.phase === 'sealed';
    if (node.engine !== (hasEnded ? null : restart.engine)) return this.cancel(node);
    if (drill.nowMs < restart.dueAtMs) return;
    if (restart.phase === 'left') {
      restart.phase = 'sealing';
      restart.dueAtMs = drill.nowMs + drill.random.below(50);
      drill.world.killDaemon(node, true);
      void restart.seal().then(() => (restart.phase = 'sealed'));
    } else if (restart.phase === 'sealed') {
      this.cancel(node);
      drill.start(node);
    }
  }
}
